apiVersion: v2
name: neighsteer
description: Heals stale MACs and steers ARP and NDP on the nodes of OVN-Kubernetes, and says what is wrong on their external network
type: application
version: 0.9.0
appVersion: "0.9.0"
# Each kind of node has a DaemonSet of its own, which a tag switches on, as in the chart of OVN-Kubernetes.
dependencies:
  - name: agent
    version: 0.9.0
    alias: neighsteer-node
    tags: [neighsteer-node]
  - name: agent
    version: 0.9.0
    alias: neighsteer-dpu
    tags: [neighsteer-dpu]
  - name: agent
    version: 0.9.0
    alias: neighsteer-dpu-host
    tags: [neighsteer-dpu-host]
