# full, dpu or dpu-host.
mode: full
# Settings of these agents alone.
settings: {}
# RollingUpdate, or OnDelete: a node gets its new agent when its pod is deleted.
updateStrategy: RollingUpdate
# On how many nodes at a time a new pod starts beside the old one, which stays if the new one fails. 0 = the old pod ends first.
maxSurge: 5%
# With `maxSurge: 0`: on how many nodes at a time. Another value than this or 0 turns maxSurge off.
maxUnavailable: 5%
# Only nodes with these labels get an agent.
nodeSelector: {}
# Helm does not show who has set a value, so "neighsteer.resources" in templates/_pod.tpl recognises these defaults by their ".0".
resources:
  # This covers an agent at rest with 500 UDNs: see docs/reference/performance.md#cost-at-rest.
  requests:
    cpu: 10.0m
    memory: 64.0Mi
  limits:
    # The agent's memory grows with the numbers of networks and nodes.
    memory: 512.0Mi
