# containerd and the kubelet, as the first process of a node's machine. `address` is the node's.
cd /run/cluster
containerd --config containerd.toml &
for image in images/*.tar; do
    ctr --connect-timeout 120s --namespace k8s.io images import "$image"
done
kubelet --config kubelet.yaml --kubeconfig kubeconfig --node-ip "$address" &
wait
