# `promtool test rules rules-test.yaml`
rule_files:
  - rules.yaml
evaluation_interval: 1m
tests:
  - interval: 1m
    input_series:
      - series: 'neighsteer_incidents{instance="a", node="worker-1", cause="no-carrier"}'
        values: 0 1x30
    alert_rule_test:
      - eval_time: 3m
        alertname: NeighsteerNodeAtRisk
        exp_alerts:
          - exp_labels: { severity: critical, instance: a, node: worker-1, cause: no-carrier }
            exp_annotations:
              summary: "worker-1: no-carrier"
              description: Networks of this node lose neighbours. `neighsteer incidents` on the node says which, and what to do.
              runbook_url: "https://github.com/neighsteer/neighsteer/blob/main/docs/troubleshooting.md#no-carrier"
      - eval_time: 20m
        alertname: NeighsteerIncident
        exp_alerts: []
  - interval: 1m
    input_series:
      - series: 'neighsteer_incidents{instance="a", cause="lookup-limit"}'
        values: 0 1 1 1 0 0
      - series: 'neighsteer_incidents{instance="a", cause="no-answer"}'
        values: 0 1x30
      - series: 'neighsteer_next_hop_incidents{instance="a", cause="no-answer"}'
        values: 0 1x30
      - series: 'neighsteer_database_connected{instance="a", database="OVN_Southbound"}'
        values: 1 0x10
      - series: 'neighsteer_contended{instance="a", bridge="br-ex"}'
        values: 1x30
      - series: 'neighsteer_build_info{instance="a", version="1", mode="full"}'
        values: 1x3 stale
      - series: 'up{instance="a"}'
        values: 1x3 0x30
      - series: 'neighsteer_mirror_lag_seconds{instance="a", bridge="br-ex"}'
        values: 9x30
    alert_rule_test:
      - eval_time: 3m
        alertname: NeighsteerNodeAtRisk
        exp_alerts:
          - exp_labels: { severity: critical, instance: a, cause: lookup-limit }
            exp_annotations:
              summary: "a: lookup-limit"
              description: Networks of this node lose neighbours. `neighsteer incidents` on the node says which, and what to do.
              runbook_url: "https://github.com/neighsteer/neighsteer/blob/main/docs/troubleshooting.md#lookup-limit"
      - eval_time: 3m
        alertname: NeighsteerNextHopFails
        exp_alerts:
          - exp_labels: { severity: critical, instance: a, cause: no-answer }
            exp_annotations:
              summary: "a: no-answer of a next hop"
              description: Whole networks of this node lose what is routed through this next hop. `neighsteer incidents` on the node names it.
              runbook_url: "https://github.com/neighsteer/neighsteer/blob/main/docs/troubleshooting.md#no-answer"
      - eval_time: 5m
        alertname: NeighsteerNodeAtRisk
        exp_alerts: []
      - eval_time: 10m
        alertname: NeighsteerIncident
        exp_alerts: []
      - eval_time: 20m
        alertname: NeighsteerIncident
        exp_alerts:
          - exp_labels: { severity: warning, instance: a, cause: no-answer }
            exp_annotations:
              summary: "a: no-answer"
              description: "`neighsteer incidents` on the node says what is wrong, and what to do."
              runbook_url: "https://github.com/neighsteer/neighsteer/blob/main/docs/troubleshooting.md#no-answer"
      - eval_time: 8m
        alertname: NeighsteerDisconnected
        exp_alerts:
          - exp_labels: { severity: critical, instance: a, database: OVN_Southbound }
            exp_annotations:
              summary: "a: database OVN_Southbound is disconnected"
              description: New neighbours do not reach all networks of the node until the agent is connected again.
              runbook_url: "https://github.com/neighsteer/neighsteer/blob/main/docs/troubleshooting.md#neighsteerdisconnected"
      - eval_time: 25m
        alertname: NeighsteerContended
        exp_alerts:
          - exp_labels: { severity: warning, instance: a, bridge: br-ex }
            exp_annotations:
              summary: "a: another program removes flows from br-ex"
              description: Find that program; the agent restores the flows each time.
              runbook_url: "https://github.com/neighsteer/neighsteer/blob/main/docs/troubleshooting.md#neighsteercontended"
      - eval_time: 25m
        alertname: NeighsteerMirrorLags
        exp_alerts: []
      - eval_time: 3m
        alertname: NeighsteerSilent
        exp_alerts: []
      - eval_time: 10m
        alertname: NeighsteerSilent
        exp_alerts:
          - exp_labels: { severity: critical, instance: a }
            exp_annotations:
              summary: "a: the agent does not answer"
              description: Without an agent, the fan-out of ARP and NDP is back within 4 s.
              runbook_url: "https://github.com/neighsteer/neighsteer/blob/main/docs/troubleshooting.md#neighsteersilent"
  # Two quiet hosts have replied to one request.
  - interval: 1m
    input_series:
      - series: 'neighsteer_incidents{instance="10.0.0.1:9477", node="a", cause="address-disputed"}'
        values: 0 1x4 0x10
    alert_rule_test:
      - eval_time: 4m
        alertname: NeighsteerAddressDisputed
        exp_alerts:
          - exp_labels: { severity: warning, instance: "10.0.0.1:9477", node: a, cause: address-disputed }
            exp_annotations:
              summary: "a: several hosts claim one address"
              description: "`neighsteer incidents` on the node names the address and the hosts."
              runbook_url: "https://github.com/neighsteer/neighsteer/blob/main/docs/troubleshooting.md#address-disputed"
  # Another client holds the lock of agent a. Agent b observes a node with many networks.
  - interval: 1m
    input_series:
      - series: 'neighsteer_suspended{instance="a", bridge="br-ex"}'
        values: 1x30
      - series: 'neighsteer_needs_steering{instance="a", bridge="br-ex"}'
        values: 1x30
      - series: 'neighsteer_suspended{instance="b", bridge="br-ex"}'
        values: 0x30
      - series: 'neighsteer_needs_steering{instance="b", bridge="br-ex"}'
        values: 1x30
    alert_rule_test:
      - eval_time: 5m
        alertname: NeighsteerSuspended
        exp_alerts:
          - exp_labels: { severity: critical, instance: a, bridge: br-ex }
            exp_annotations:
              summary: "a: steering of br-ex is suspended"
              description: The agent cannot mirror, so the fan-out of ARP and NDP is back. `neighsteer status` on the node says why.
              runbook_url: "https://github.com/neighsteer/neighsteer/blob/main/docs/troubleshooting.md#neighsteersuspended"
      - eval_time: 15m
        alertname: NeighsteerNeedsSteering
        exp_alerts:
          - exp_labels: { severity: warning, instance: b, bridge: br-ex }
            exp_annotations:
              summary: "b: br-ex needs steering"
              description: Networks of this node can miss a failover or a new neighbour. `neighsteer status` on the node says why.
              runbook_url: "https://github.com/neighsteer/neighsteer/blob/main/docs/troubleshooting.md#neighsteerneedssteering"
  - interval: 1m
    input_series:
      - series: 'neighsteer_paused{instance="a"}'
        values: 1x60
      - series: 'neighsteer_paused{instance="b"}'
        values: 1x3 0x57
    alert_rule_test:
      - eval_time: 59m
        alertname: NeighsteerPaused
      - eval_time: 1h
        alertname: NeighsteerPaused
        exp_alerts:
          - exp_labels: { severity: warning, instance: a }
            exp_annotations:
              summary: "a: the agent is paused"
              description: The agent neither steers nor heals until `neighsteer resume`.
              runbook_url: "https://github.com/neighsteer/neighsteer/blob/main/docs/troubleshooting.md#neighsteerpaused"
  - interval: 1m
    input_series:
      - series: 'neighsteer_reload_refused{instance="a"}'
        values: 1x60
      - series: 'neighsteer_reload_refused{instance="b"}'
        values: 1x3 0x57
    alert_rule_test:
      - eval_time: 4m
        alertname: NeighsteerReloadRefused
      - eval_time: 5m
        alertname: NeighsteerReloadRefused
        exp_alerts:
          - exp_labels: { severity: warning, instance: a }
            exp_annotations:
              summary: "a: the agent has refused its new settings"
              description: The earlier settings apply, and a restart may fail. `neighsteer status` on the node says why.
              runbook_url: "https://github.com/neighsteer/neighsteer/blob/main/docs/troubleshooting.md#neighsteerreloadrefused"
  # A healthy node fires nothing, even if its database restarts and it repairs a MAC.
  - interval: 1m
    input_series:
      - series: 'up{instance="a"}'
        values: 1x60
      - series: 'neighsteer_build_info{instance="a"}'
        values: 1x60
      - series: 'neighsteer_incidents{instance="a", cause="old-mac"}'
        values: 0x60
      - series: 'neighsteer_next_hop_incidents{instance="a", cause="old-mac"}'
        values: 0x60
      - series: 'neighsteer_database_connected{instance="a", database="OVN_Southbound"}'
        values: 1x9 0 1x49
      - series: 'neighsteer_datapath_attached{instance="a", interface="eth1"}'
        values: 1x60
      - series: 'neighsteer_suspended{instance="a", bridge="br-ex"}'
        values: 0x9 1 0x49
      - series: 'neighsteer_needs_steering{instance="a", bridge="br-ex"}'
        values: 0x9 1 0x49
      - series: 'neighsteer_converged{instance="a", bridge="br-ex"}'
        values: 1x60
      - series: 'neighsteer_contended{instance="a", bridge="br-ex"}'
        values: 0x60
      - series: 'neighsteer_resubmits_left{instance="a", bridge="br-ex"}'
        values: 4030x60
      - series: 'neighsteer_mirror_lag_seconds{instance="a", bridge="br-ex"}'
        values: 0x60
      - series: 'neighsteer_healing_repairs_total{instance="a", bridge="br-ex"}'
        values: 0x29 1x30
    promql_expr_test:
      - eval_time: 1h
        expr: count_over_time(ALERTS{alertstate="firing"}[1h])
        exp_samples: []
