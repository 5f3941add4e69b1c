# The control plane, as the first process of its machine.
cd /run/cluster
etcd --data-dir /var/lib/etcd --logger zap --log-level error &
kube-apiserver --etcd-servers http://127.0.0.1:2379 --advertise-address 10.96.0.1 --secure-port 443 \
    --tls-cert-file server.pem --tls-private-key-file server.key --token-auth-file tokens.csv --authorization-mode RBAC \
    --service-cluster-ip-range 10.96.0.0/16 --service-account-issuer https://kubernetes.default.svc \
    --service-account-key-file server.key --service-account-signing-key-file server.key \
    --kubelet-preferred-address-types Hostname --allow-privileged &
# The controller manager gives up after 10 s without an API server.
until kubectl --kubeconfig kubeconfig get --raw /readyz; do sleep 1; done
kube-controller-manager --kubeconfig kubeconfig --leader-elect=false --secure-port 0 --root-ca-file authority.pem \
    --service-account-private-key-file server.key --flex-volume-plugin-dir /var/lib/volumes &
kube-scheduler --kubeconfig kubeconfig --leader-elect=false --secure-port 0 &
wait
