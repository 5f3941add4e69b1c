# Alerts on the metrics of `neighsteer agent --http` (docs/troubleshooting.md). Prometheus reads this file by `rule_files`.
groups:
  - name: neighsteer
    rules:
      - alert: NeighsteerNodeAtRisk
        expr: neighsteer_incidents{cause=~"node-address-taken|lookup-limit|old-mac|answer-lost|kernel-table-full|no-carrier|daemon-down|port-missing|stale-flows|frames-dropped|no-flood|not-mirrored|static-binding|host-interface"} > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ or $labels.node $labels.instance }}: {{ $labels.cause }}"
          description: Networks of this node lose neighbours. `neighsteer incidents` on the node says which, and what to do.
          runbook_url: "https://github.com/neighsteer/neighsteer/blob/main/docs/troubleshooting.md#{{ $labels.cause }}"
      - alert: NeighsteerNextHopFails
        expr: neighsteer_next_hop_incidents > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ or $labels.node $labels.instance }}: {{ $labels.cause }} of a next hop"
          description: Whole networks of this node lose what is routed through this next hop. `neighsteer incidents` on the node names it.
          runbook_url: "https://github.com/neighsteer/neighsteer/blob/main/docs/troubleshooting.md#{{ $labels.cause }}"
      - alert: NeighsteerAddressDisputed
        # Hosts with one address are quiet between two requests, and the evidence of one request lasts 5 minutes.
        expr: neighsteer_incidents{cause="address-disputed"} > 0
        for: 3m
        labels:
          severity: warning
        annotations:
          summary: "{{ or $labels.node $labels.instance }}: several hosts claim one address"
          description: "`neighsteer incidents` on the node names the address and the hosts."
          runbook_url: "https://github.com/neighsteer/neighsteer/blob/main/docs/troubleshooting.md#{{ $labels.cause }}"
      - alert: NeighsteerIncident
        expr: neighsteer_incidents{cause!~"node-address-taken|lookup-limit|old-mac|answer-lost|kernel-table-full|no-carrier|daemon-down|port-missing|stale-flows|frames-dropped|no-flood|not-mirrored|static-binding|host-interface"} > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "{{ or $labels.node $labels.instance }}: {{ $labels.cause }}"
          description: "`neighsteer incidents` on the node says what is wrong, and what to do."
          runbook_url: "https://github.com/neighsteer/neighsteer/blob/main/docs/troubleshooting.md#{{ $labels.cause }}"
      - alert: NeighsteerNearResubmitLimit
        # From 80 % of the limit of 4,096.
        expr: neighsteer_resubmits_left < 820
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ or $labels.node $labels.instance }}: a frame on {{ $labels.bridge }} has {{ $value }} of 4096 resubmits left"
          description: At the limit, networks lose ARP and NDP. `neighsteer status` on the node says what uses the resubmits.
          runbook_url: "https://github.com/neighsteer/neighsteer/blob/main/docs/troubleshooting.md#neighsteernearresubmitlimit"
      - alert: NeighsteerSuspended
        expr: neighsteer_suspended == 1
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "{{ or $labels.node $labels.instance }}: steering of {{ $labels.bridge }} is suspended"
          description: The agent cannot mirror, so the fan-out of ARP and NDP is back. `neighsteer status` on the node says why.
          runbook_url: "https://github.com/neighsteer/neighsteer/blob/main/docs/troubleshooting.md#neighsteersuspended"
      - alert: NeighsteerNeedsSteering
        # A suspended bridge has its own alert.
        expr: neighsteer_needs_steering == 1 unless neighsteer_suspended == 1
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "{{ or $labels.node $labels.instance }}: {{ $labels.bridge }} needs steering"
          description: Networks of this node can miss a failover or a new neighbour. `neighsteer status` on the node says why.
          runbook_url: "https://github.com/neighsteer/neighsteer/blob/main/docs/troubleshooting.md#neighsteerneedssteering"
      - alert: NeighsteerPaused
        expr: neighsteer_paused == 1
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: "{{ or $labels.node $labels.instance }}: the agent is paused"
          description: The agent neither steers nor heals until `neighsteer resume`.
          runbook_url: "https://github.com/neighsteer/neighsteer/blob/main/docs/troubleshooting.md#neighsteerpaused"
      - alert: NeighsteerReloadRefused
        expr: neighsteer_reload_refused == 1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ or $labels.node $labels.instance }}: the agent has refused its new settings"
          description: The earlier settings apply, and a restart may fail. `neighsteer status` on the node says why.
          runbook_url: "https://github.com/neighsteer/neighsteer/blob/main/docs/troubleshooting.md#neighsteerreloadrefused"
      - alert: NeighsteerNotConverged
        expr: neighsteer_converged == 0
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "{{ or $labels.node $labels.instance }}: bridge {{ $labels.bridge }} is not as the agent wants it"
          description: "`neighsteer status` on the node says why."
          runbook_url: "https://github.com/neighsteer/neighsteer/blob/main/docs/troubleshooting.md#neighsteernotconverged"
      - alert: NeighsteerDisconnected
        expr: neighsteer_database_connected == 0
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "{{ or $labels.node $labels.instance }}: database {{ $labels.database }} is disconnected"
          description: New neighbours do not reach all networks of the node until the agent is connected again.
          runbook_url: "https://github.com/neighsteer/neighsteer/blob/main/docs/troubleshooting.md#neighsteerdisconnected"
      - alert: NeighsteerNotAttached
        expr: neighsteer_datapath_attached == 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "{{ or $labels.node $labels.instance }}: no eBPF program on {{ $labels.interface }}"
          description: Steering goes on. Frames are not counted, and incidents on the wire are not found.
          runbook_url: "https://github.com/neighsteer/neighsteer/blob/main/docs/troubleshooting.md#neighsteernotattached"
      - alert: NeighsteerMirrorLags
        expr: neighsteer_mirror_lag_seconds > 10
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ or $labels.node $labels.instance }}: new neighbours of {{ $labels.bridge }} wait {{ $value | humanizeDuration }}"
          description: The southbound database or ovn-controller is slow.
          runbook_url: "https://github.com/neighsteer/neighsteer/blob/main/docs/troubleshooting.md#neighsteermirrorlags"
      - alert: NeighsteerContended
        expr: neighsteer_contended == 1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ or $labels.node $labels.instance }}: another program removes flows from {{ $labels.bridge }}"
          description: Find that program; the agent restores the flows each time.
          runbook_url: "https://github.com/neighsteer/neighsteer/blob/main/docs/troubleshooting.md#neighsteercontended"
      - alert: NeighsteerSilent
        # Nodes that were removed have no target any more.
        expr: up == 0 and on (instance) last_over_time(neighsteer_build_info[1d])
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "{{ or $labels.node $labels.instance }}: the agent does not answer"
          description: Without an agent, the fan-out of ARP and NDP is back within 4 s.
          runbook_url: "https://github.com/neighsteer/neighsteer/blob/main/docs/troubleshooting.md#neighsteersilent"
