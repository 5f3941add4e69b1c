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
