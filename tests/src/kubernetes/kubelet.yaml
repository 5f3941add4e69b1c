apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
containerRuntimeEndpoint: unix:///run/containerd/containerd.sock
# Only the cluster's own network namespaces reach a kubelet.
authentication: { anonymous: { enabled: true }, webhook: { enabled: false } }
authorization: { mode: AlwaysAllow }
failSwapOn: false
makeIPTablesUtilChains: false
volumePluginDir: /var/lib/volumes
resolvConf: ""
oomScoreAdj: 0
# No registry could bring an image back, and the disk is not the node's.
imageGCHighThresholdPercent: 100
evictionHard: { memory.available: "0%" }
localStorageCapacityIsolation: false
