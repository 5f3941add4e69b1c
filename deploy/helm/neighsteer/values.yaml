# README.md describes each value. The chart refuses a key that it does not know.

# true: the agents steer. false: they observe. Not set: they observe, unless their settings have both feature gates.
steer:
# true: the agents heal stale MACs, also without steering. false: they never heal. Not set: they heal if they steer.
heal:

image:
  repository: "" # neighsteer
  tag: "" # the chart's appVersion
  pullPolicy: "" # IfNotPresent
imagePullSecrets: []

# Takes effect only at an installation.
fullnameOverride: "" # neighsteer
commonLabels: {}
commonAnnotations: {}

rbac:
  create: true
serviceAccount:
  create: true
  # The agent reads the nodes with this account's token.
  automount: true
  annotations: {}
  name: "" # neighsteer

podAnnotations: {}
podLabels: {}
podSecurityContext: {}
# Empty: the chart's own class, with which an upgrade evicts no pod; system-node-critical without that class or without maxSurge.
priorityClassName: ""
priorityClass:
  create: true
# These four are merged into the chart's own: requests of 10m and 64Mi, a limit of 512Mi, and what the agent needs.
resources: {}
securityContext: {}
livenessProbe: {}
readinessProbe: {}
volumes: []
volumeMounts: []
extraEnv: []
extraArgs: []

nodeSelector: {}
tolerations:
  - operator: Exists
affinity: {}

# Which nodes get an agent: ordinary ones, DPUs (k8s.ovn.org/dpu), and hosts of DPUs (k8s.ovn.org/dpu-host).
# OpenShift's labels network.operator.openshift.io/dpu and network.operator.openshift.io/dpu-host count too.
tags:
  neighsteer-node: true
  neighsteer-dpu: false
  neighsteer-dpu-host: false

# For DPUs that form a cluster of their own.
dpuCluster:
  # true: every node is a DPU. Not set: true with hostsSecret, or with DPF's value serviceDaemonSet.
  enabled:
  # A Secret for the hosts' API server: KUBERNETES_SERVICE_HOST, KUBERNETES_SERVICE_PORT, KUBERNETES_CA_DATA and TOKEN_FILE.
  hostsSecret: ""

# In the chart of OVN-Kubernetes, these values are in its own `global`.
global:
  neighsteer:
    # The keys of `image`, which overrides them.
    image: {}
    # Settings of all agents, by the names of flags: see `neighsteer agent --help`.
    settings:
      nodes: kubernetes
      # Static bindings for 500 networks and 500 nodes would take gigabytes.
      node-bindings: asked
      # A meter of its own for the router of a tenant that scans. It writes a column that ovnkube owns.
      # scan-limit: true
      # No flows that rewrite the old MAC of a gateway after its failover.
      # no-redirect: true
    # The namespace of the chart's objects; empty = that of the release.
    namespace: ""
    # The folders of the node that the pods mount.
    hostPaths:
      # The sockets of ovs-vswitchd and its database.
      openvswitch: /var/run/openvswitch
      # The sockets of OVN's databases; empty = in the same folder.
      ovn: ""
      bpf: /sys/fs/bpf
      # The agent's record of what it changed. It should not outlast a reboot.
      state: /run/neighsteer
    # On OpenShift, the SecurityContextConstraints that the pods may and must use.
    securityContextConstraints: ""
    # ["DAC_OVERRIDE"] if Open vSwitch runs as a user of its own, as on OpenShift.
    addedCapabilities: []
    # The address that metrics are served on: "[::]" in a cluster that has only IPv6.
    metricsAddress: 0.0.0.0
    metricsPort: 9478
    # Who can read them, such as ["10.0.0.7/32"]; empty = all. A pod of OVN-Kubernetes has its node's address on other nodes.
    metricsFrom: []
    # The loopback port for probes, metrics and the page.
    localPort: 9477
    # Before `helm uninstall`: each pod runs `neighsteer cleanup`, and is ready once its node has nothing of neighsteer.
    remove: false

monitoring:
  # Opens metricsPort to the network. So does each switch below, and metricsFrom.
  enableMetrics: false
  # Needs the custom resources of the Prometheus operator.
  enableServiceMonitor: false
  enablePrometheusRule: false
  # A ConfigMap that Grafana's sidecar loads.
  enableDashboard: false
  commonServiceMonitorSelectorLabels: {}

# Who can reach the agents' pods: `from` as in a NetworkPolicy, and only the metrics port. OVN-Kubernetes applies none to
# pods on the host's network. metricsFrom holds everywhere.
networkPolicy:
  enabled: false
  from:
    - namespaceSelector:
        matchLabels: { kubernetes.io/metadata.name: monitoring }

neighsteer-node:
  mode: full
neighsteer-dpu:
  mode: dpu
neighsteer-dpu-host:
  mode: dpu-host
