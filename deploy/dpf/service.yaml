# neighsteer as a service of NVIDIA's DPF: see docs/install.md#nvidia-dpf. Replace REGISTRY and VERSION.
apiVersion: svc.dpu.nvidia.com/v1alpha1
kind: DPUServiceCredentialRequest
metadata:
  name: neighsteer-dpu
  namespace: dpf-operator-system
spec:
  type: tokenFile
  duration: 24h
  serviceAccount: { name: neighsteer-dpu, namespace: dpf-operator-system }
  secret: { name: neighsteer-hosts, namespace: dpf-operator-system }
  metadata:
    labels:
      # DPF copies the Secrets with this label to the DPUs' cluster.
      dpu.nvidia.com/image-pull-secret: ""
---
apiVersion: svc.dpu.nvidia.com/v1alpha1
kind: DPUService
metadata:
  name: neighsteer
  namespace: dpf-operator-system
spec:
  # DPF 26.8 and later require this field. Remove it for 26.4 and earlier, which do not know it.
  security:
    privileged: false
  serviceDaemonSet:
    # An upgrade changes a few DPUs at a time, and each new agent takes over from the old one.
    updateStrategy:
      type: RollingUpdate
      rollingUpdate: { maxSurge: 5%, maxUnavailable: 0 }
  helmChart:
    source:
      repoURL: oci://REGISTRY/charts
      chart: neighsteer
      version: VERSION
    values:
      steer: false
      image:
        repository: REGISTRY/neighsteer
      dpuCluster:
        hostsSecret: neighsteer-hosts
      # The agents read nothing in the DPUs' cluster.
      rbac:
        create: false
