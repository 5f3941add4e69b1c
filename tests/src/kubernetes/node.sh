# containerd and the kubelet, as the first process of a node's machine. `address` is the node's, and `version` the agent's.
cd /run/cluster
containerd --config containerd.toml &
# ctr gives up on a socket that exists but does not listen yet.
until ctr version; do sleep 1; done
for image in images/*.tar; do
    ctr --namespace k8s.io images import --index-name "localhost/$image:lab" "$image"
done
# The archive may give the agent's image any name. `next` is a second tag to upgrade to.
for tag in "$version" next; do
    ctr --namespace k8s.io images tag --force localhost/images/agent.tar:lab "docker.io/library/neighsteer:$tag"
done
kubelet --config kubelet.yaml --kubeconfig kubeconfig --node-ip "$address" &
wait
