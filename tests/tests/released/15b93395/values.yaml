# README.md describes each value. A key that the chart does not know is refused.

# true: the agents steer. false: they observe. Not set: they observe, unless their settings have both feature gates.
steer:

image:
  repository: "" # neighsteer
  tag: "" # the chart's appVersion
  pullPolicy: "" # IfNotPresent
imagePullSecrets: []

serviceAccount:
  create: true
  # The agent reads the nodes with this account's token.
  automount: true
  annotations: {}
  name: "" # neighsteer

podAnnotations: {}
podLabels: {}
podSecurityContext: {}
priorityClassName: system-node-critical
# These four are merged into the chart's own: requests of 10m and 40Mi, a limit of 512Mi, and what the agent needs.
resources: {}
securityContext: {}
livenessProbe: {}
readinessProbe: {}
volumes: []
volumeMounts: []

nodeSelector: {}
tolerations:
  - operator: Exists
affinity: {}

# Which nodes get an agent: ordinary ones, DPUs (k8s.ovn.org/dpu), and hosts of DPUs (k8s.ovn.org/dpu-host).
tags:
  neighsteer-node: true
  neighsteer-dpu: false
  neighsteer-dpu-host: false

# In the chart of OVN-Kubernetes, these values are in its own `global`.
global:
  neighsteer:
    # The keys of `image`, which overrides them.
    image: {}
    # Settings of all agents, by the names of flags: see `neighsteer agent --help`.
    settings:
      nodes: kubernetes
      # Static rows for 500 networks and 500 nodes would take gigabytes.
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
