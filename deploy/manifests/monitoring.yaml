apiVersion: v1
kind: ConfigMap
metadata:
  name: neighsteer-dashboard
  namespace: ovn-kubernetes
  labels:
    grafana_dashboard: "1"
data:
  neighsteer.json: |-
    {
      "title": "neighsteer",
      "uid": "neighsteer",
      "schemaVersion": 39,
      "version": 1,
      "refresh": "30s",
      "time": {
        "from": "now-1h",
        "to": "now"
      },
      "timezone": "browser",
      "tags": [
        "ovn",
        "neighsteer"
      ],
      "templating": {
        "list": [
          {
            "name": "datasource",
            "type": "datasource",
            "query": "prometheus"
          },
          {
            "name": "node",
            "type": "query",
            "datasource": {
              "type": "prometheus",
              "uid": "${datasource}"
            },
            "query": "label_values(neighsteer_build_info, node)",
            "multi": true,
            "includeAll": true,
            "allValue": ".*",
            "refresh": 2
          },
          {
            "name": "instance",
            "type": "query",
            "datasource": {
              "type": "prometheus",
              "uid": "${datasource}"
            },
            "query": "label_values(neighsteer_build_info{node=~\"$node\"}, instance)",
            "multi": true,
            "includeAll": true,
            "refresh": 2
          }
        ]
      },
      "panels": [
        {
          "id": 9,
          "type": "row",
          "title": "Fleet: all nodes",
          "collapsed": false,
          "gridPos": {
            "h": 1,
            "w": 24,
            "x": 0,
            "y": 0
          },
          "panels": []
        },
        {
          "id": 10,
          "type": "stat",
          "title": "Agents",
          "description": "Agents that answer.",
          "datasource": {
            "type": "prometheus",
            "uid": "${datasource}"
          },
          "gridPos": {
            "h": 4,
            "w": 2,
            "x": 0,
            "y": 1
          },
          "fieldConfig": {
            "defaults": {
              "unit": "none",
              "thresholds": {
                "mode": "absolute",
                "steps": [
                  {
                    "color": "text",
                    "value": null
                  }
                ]
              }
            },
            "overrides": []
          },
          "targets": [
            {
              "refId": "A",
              "expr": "count(count by (instance) (neighsteer_build_info)) or vector(0)",
              "instant": true
            }
          ]
        },
        {
          "id": 22,
          "type": "stat",
          "title": "Healing",
          "description": "Nodes on which the agent heals stale MACs.",
          "datasource": {
            "type": "prometheus",
            "uid": "${datasource}"
          },
          "gridPos": {
            "h": 4,
            "w": 2,
            "x": 2,
            "y": 1
          },
          "fieldConfig": {
            "defaults": {
              "unit": "none",
              "thresholds": {
                "mode": "absolute",
                "steps": [
                  {
                    "color": "text",
                    "value": null
                  }
                ]
              }
            },
            "overrides": []
          },
          "targets": [
            {
              "refId": "A",
              "expr": "count(count by (instance) (neighsteer_healing == 1)) or vector(0)",
              "instant": true
            }
          ]
        },
        {
          "id": 11,
          "type": "stat",
          "title": "Steering",
          "description": "Nodes on which the agent steers a bridge.",
          "datasource": {
            "type": "prometheus",
            "uid": "${datasource}"
          },
          "gridPos": {
            "h": 4,
            "w": 2,
            "x": 4,
            "y": 1
          },
          "fieldConfig": {
            "defaults": {
              "unit": "none",
              "thresholds": {
                "mode": "absolute",
                "steps": [
                  {
                    "color": "text",
                    "value": null
                  }
                ]
              }
            },
            "overrides": []
          },
          "targets": [
            {
              "refId": "A",
              "expr": "count(count by (instance) (neighsteer_steering == 1)) or vector(0)",
              "instant": true
            }
          ]
        },
        {
          "id": 23,
          "type": "stat",
          "title": "Need steering",
          "description": "Nodes with a bridge that needs steering, and is not steered.",
          "datasource": {
            "type": "prometheus",
            "uid": "${datasource}"
          },
          "gridPos": {
            "h": 4,
            "w": 3,
            "x": 6,
            "y": 1
          },
          "fieldConfig": {
            "defaults": {
              "unit": "none",
              "thresholds": {
                "mode": "absolute",
                "steps": [
                  {
                    "color": "green",
                    "value": null
                  },
                  {
                    "color": "red",
                    "value": 1
                  }
                ]
              }
            },
            "overrides": []
          },
          "targets": [
            {
              "refId": "A",
              "expr": "count(count by (instance) (neighsteer_needs_steering == 1)) or vector(0)",
              "instant": true
            }
          ]
        },
        {
          "id": 24,
          "type": "stat",
          "title": "Suspended",
          "description": "Nodes whose agent has stopped steering, because it cannot mirror.",
          "datasource": {
            "type": "prometheus",
            "uid": "${datasource}"
          },
          "gridPos": {
            "h": 4,
            "w": 3,
            "x": 9,
            "y": 1
          },
          "fieldConfig": {
            "defaults": {
              "unit": "none",
              "thresholds": {
                "mode": "absolute",
                "steps": [
                  {
                    "color": "green",
                    "value": null
                  },
                  {
                    "color": "red",
                    "value": 1
                  }
                ]
              }
            },
            "overrides": []
          },
          "targets": [
            {
              "refId": "A",
              "expr": "count(count by (instance) (neighsteer_suspended == 1)) or vector(0)",
              "instant": true
            }
          ]
        },
        {
          "id": 12,
          "type": "stat",
          "title": "With an incident",
          "description": "Nodes with an open incident.",
          "datasource": {
            "type": "prometheus",
            "uid": "${datasource}"
          },
          "gridPos": {
            "h": 4,
            "w": 3,
            "x": 12,
            "y": 1
          },
          "fieldConfig": {
            "defaults": {
              "unit": "none",
              "thresholds": {
                "mode": "absolute",
                "steps": [
                  {
                    "color": "green",
                    "value": null
                  },
                  {
                    "color": "red",
                    "value": 1
                  }
                ]
              }
            },
            "overrides": []
          },
          "targets": [
            {
              "refId": "A",
              "expr": "count(count by (instance) (neighsteer_incidents > 0)) or vector(0)",
              "instant": true
            }
          ]
        },
        {
          "id": 13,
          "type": "stat",
          "title": "Not ready",
          "description": "Nodes with a bridge that has not converged, or a disconnected database.",
          "datasource": {
            "type": "prometheus",
            "uid": "${datasource}"
          },
          "gridPos": {
            "h": 4,
            "w": 3,
            "x": 15,
            "y": 1
          },
          "fieldConfig": {
            "defaults": {
              "unit": "none",
              "thresholds": {
                "mode": "absolute",
                "steps": [
                  {
                    "color": "green",
                    "value": null
                  },
                  {
                    "color": "red",
                    "value": 1
                  }
                ]
              }
            },
            "overrides": []
          },
          "targets": [
            {
              "refId": "A",
              "expr": "count(count by (instance) (neighsteer_converged == 0 or neighsteer_database_connected == 0 or neighsteer_suspended == 1)) or vector(0)",
              "instant": true
            }
          ]
        },
        {
          "id": 14,
          "type": "stat",
          "title": "Silent",
          "description": "Agents that answered within the last day, and do not now.",
          "datasource": {
            "type": "prometheus",
            "uid": "${datasource}"
          },
          "gridPos": {
            "h": 4,
            "w": 2,
            "x": 18,
            "y": 1
          },
          "fieldConfig": {
            "defaults": {
              "unit": "none",
              "thresholds": {
                "mode": "absolute",
                "steps": [
                  {
                    "color": "green",
                    "value": null
                  },
                  {
                    "color": "red",
                    "value": 1
                  }
                ]
              }
            },
            "overrides": []
          },
          "targets": [
            {
              "refId": "A",
              "expr": "count(count by (instance) (up == 0 and on (instance) last_over_time(neighsteer_build_info[1d]))) or vector(0)",
              "instant": true
            }
          ]
        },
        {
          "id": 15,
          "type": "stat",
          "title": "Most gateway routers",
          "description": "On one bridge. Without steering, a frame exceeds the resubmit limit at 35 to 80.",
          "datasource": {
            "type": "prometheus",
            "uid": "${datasource}"
          },
          "gridPos": {
            "h": 4,
            "w": 4,
            "x": 20,
            "y": 1
          },
          "fieldConfig": {
            "defaults": {
              "unit": "none",
              "thresholds": {
                "mode": "absolute",
                "steps": [
                  {
                    "color": "text",
                    "value": null
                  }
                ]
              }
            },
            "overrides": []
          },
          "targets": [
            {
              "refId": "A",
              "expr": "max(neighsteer_gateway_routers)",
              "instant": true
            }
          ]
        },
        {
          "id": 16,
          "type": "timeseries",
          "title": "Nodes with an incident, by cause",
          "description": "A cause on most nodes points to the external network; a cause on one node points to that node.",
          "datasource": {
            "type": "prometheus",
            "uid": "${datasource}"
          },
          "gridPos": {
            "h": 7,
            "w": 12,
            "x": 0,
            "y": 5
          },
          "fieldConfig": {
            "defaults": {
              "unit": "none",
              "min": 0,
              "decimals": 0
            },
            "overrides": []
          },
          "targets": [
            {
              "refId": "A",
              "expr": "count by (cause) (neighsteer_incidents > 0)",
              "legendFormat": "{{cause}}"
            }
          ]
        },
        {
          "id": 17,
          "type": "timeseries",
          "title": "Agents by version",
          "description": "",
          "datasource": {
            "type": "prometheus",
            "uid": "${datasource}"
          },
          "gridPos": {
            "h": 7,
            "w": 12,
            "x": 12,
            "y": 5
          },
          "fieldConfig": {
            "defaults": {
              "unit": "none",
              "min": 0,
              "decimals": 0
            },
            "overrides": []
          },
          "targets": [
            {
              "refId": "A",
              "expr": "count by (version, mode) (neighsteer_build_info)",
              "legendFormat": "{{version}} {{mode}}"
            }
          ]
        },
        {
          "id": 18,
          "type": "table",
          "title": "Nodes",
          "description": "A node's link selects it for the panels below.",
          "datasource": {
            "type": "prometheus",
            "uid": "${datasource}"
          },
          "gridPos": {
            "h": 9,
            "w": 24,
            "x": 0,
            "y": 12
          },
          "fieldConfig": {
            "defaults": {
              "decimals": 0
            },
            "overrides": [
              {
                "matcher": {
                  "id": "byName",
                  "options": "instance"
                },
                "properties": [
                  {
                    "id": "links",
                    "value": [
                      {
                        "title": "Select this node",
                        "url": "/d/neighsteer?var-instance=${__value.text:percentencode}&${datasource:queryparam}&${__url_time_range}"
                      }
                    ]
                  }
                ]
              }
            ]
          },
          "options": {
            "sortBy": [
              {
                "displayName": "incidents",
                "desc": true
              }
            ]
          },
          "targets": [
            {
              "refId": "A",
              "expr": "sum by (node, instance) (neighsteer_incidents)",
              "instant": true,
              "format": "table"
            },
            {
              "refId": "B",
              "expr": "sum by (node, instance) (neighsteer_steering)",
              "instant": true,
              "format": "table"
            },
            {
              "refId": "C",
              "expr": "sum by (node, instance) (1 - neighsteer_converged)",
              "instant": true,
              "format": "table"
            },
            {
              "refId": "D",
              "expr": "sum by (node, instance) (1 - neighsteer_database_connected)",
              "instant": true,
              "format": "table"
            },
            {
              "refId": "E",
              "expr": "sum by (node, instance) (neighsteer_gateway_routers)",
              "instant": true,
              "format": "table"
            },
            {
              "refId": "F",
              "expr": "sum by (node, instance) (neighsteer_neighbours)",
              "instant": true,
              "format": "table"
            },
            {
              "refId": "G",
              "expr": "sum by (node, instance) (neighsteer_frames_per_second)",
              "instant": true,
              "format": "table"
            }
          ],
          "transformations": [
            {
              "id": "merge",
              "options": {}
            },
            {
              "id": "organize",
              "options": {
                "excludeByName": {
                  "Time": true
                },
                "renameByName": {
                  "Value #A": "incidents",
                  "Value #B": "steered bridges",
                  "Value #C": "bridges not converged",
                  "Value #D": "disconnected databases",
                  "Value #E": "gateway routers",
                  "Value #F": "neighbours",
                  "Value #G": "frames per second"
                }
              }
            }
          ]
        },
        {
          "id": 19,
          "type": "row",
          "title": "Selected nodes",
          "collapsed": false,
          "gridPos": {
            "h": 1,
            "w": 24,
            "x": 0,
            "y": 21
          },
          "panels": []
        },
        {
          "id": 1,
          "type": "timeseries",
          "title": "Open incidents",
          "description": "`neighsteer incidents` on the node says more.",
          "datasource": {
            "type": "prometheus",
            "uid": "${datasource}"
          },
          "gridPos": {
            "h": 7,
            "w": 12,
            "x": 0,
            "y": 22
          },
          "fieldConfig": {
            "defaults": {
              "unit": "short",
              "min": 0
            },
            "overrides": []
          },
          "targets": [
            {
              "refId": "A",
              "expr": "sum by (node, instance, cause) (neighsteer_incidents{instance=~\"$instance\"}) > 0",
              "legendFormat": "{{node}} {{instance}} {{cause}}"
            }
          ]
        },
        {
          "id": 2,
          "type": "timeseries",
          "title": "ARP and NDP frames by decision",
          "description": "",
          "datasource": {
            "type": "prometheus",
            "uid": "${datasource}"
          },
          "gridPos": {
            "h": 7,
            "w": 12,
            "x": 12,
            "y": 22
          },
          "fieldConfig": {
            "defaults": {
              "unit": "pps",
              "min": 0
            },
            "overrides": []
          },
          "targets": [
            {
              "refId": "A",
              "expr": "sum by (decision) (rate(neighsteer_frames_total{instance=~\"$instance\"}[5m]))",
              "legendFormat": "{{decision}}"
            }
          ]
        },
        {
          "id": 3,
          "type": "timeseries",
          "title": "Neighbours on the external network",
          "description": "",
          "datasource": {
            "type": "prometheus",
            "uid": "${datasource}"
          },
          "gridPos": {
            "h": 7,
            "w": 12,
            "x": 0,
            "y": 29
          },
          "fieldConfig": {
            "defaults": {
              "unit": "short",
              "min": 0
            },
            "overrides": []
          },
          "targets": [
            {
              "refId": "A",
              "expr": "neighsteer_neighbours{instance=~\"$instance\"}",
              "legendFormat": "{{node}} {{instance}} {{bridge}}"
            }
          ]
        },
        {
          "id": 4,
          "type": "timeseries",
          "title": "ARP requests and NS of followers",
          "description": "",
          "datasource": {
            "type": "prometheus",
            "uid": "${datasource}"
          },
          "gridPos": {
            "h": 7,
            "w": 12,
            "x": 12,
            "y": 29
          },
          "fieldConfig": {
            "defaults": {
              "unit": "short",
              "min": 0
            },
            "overrides": []
          },
          "targets": [
            {
              "refId": "A",
              "expr": "sum by (node, instance) (rate(neighsteer_questions_total{instance=~\"$instance\"}[5m]))",
              "legendFormat": "{{node}} {{instance}}"
            },
            {
              "refId": "B",
              "expr": "sum by (node, instance) (neighsteer_questions_unanswered{instance=~\"$instance\"})",
              "legendFormat": "{{node}} {{instance}} unanswered"
            }
          ]
        },
        {
          "id": 5,
          "type": "timeseries",
          "title": "Rows written",
          "description": "",
          "datasource": {
            "type": "prometheus",
            "uid": "${datasource}"
          },
          "gridPos": {
            "h": 7,
            "w": 12,
            "x": 0,
            "y": 36
          },
          "fieldConfig": {
            "defaults": {
              "unit": "wps",
              "min": 0
            },
            "overrides": []
          },
          "targets": [
            {
              "refId": "A",
              "expr": "sum by (node, instance) (rate(neighsteer_rows_written_total{instance=~\"$instance\"}[5m]))",
              "legendFormat": "{{node}} {{instance}}"
            }
          ]
        },
        {
          "id": 6,
          "type": "timeseries",
          "title": "Longest wait of a new binding",
          "description": "",
          "datasource": {
            "type": "prometheus",
            "uid": "${datasource}"
          },
          "gridPos": {
            "h": 7,
            "w": 12,
            "x": 12,
            "y": 36
          },
          "fieldConfig": {
            "defaults": {
              "unit": "s",
              "min": 0
            },
            "overrides": []
          },
          "targets": [
            {
              "refId": "A",
              "expr": "neighsteer_mirror_lag_seconds{instance=~\"$instance\"}",
              "legendFormat": "{{node}} {{instance}} {{bridge}}"
            }
          ]
        },
        {
          "id": 7,
          "type": "timeseries",
          "title": "Not as it should be",
          "description": "",
          "datasource": {
            "type": "prometheus",
            "uid": "${datasource}"
          },
          "gridPos": {
            "h": 7,
            "w": 12,
            "x": 0,
            "y": 43
          },
          "fieldConfig": {
            "defaults": {
              "unit": "short",
              "min": 0
            },
            "overrides": []
          },
          "targets": [
            {
              "refId": "A",
              "expr": "neighsteer_converged{instance=~\"$instance\"} == 0",
              "legendFormat": "{{node}} {{instance}} {{bridge}} has not converged"
            },
            {
              "refId": "B",
              "expr": "neighsteer_database_connected{instance=~\"$instance\"} == 0",
              "legendFormat": "{{node}} {{instance}} {{database}} is disconnected"
            },
            {
              "refId": "C",
              "expr": "neighsteer_datapath_attached{instance=~\"$instance\"} == 0",
              "legendFormat": "{{node}} {{instance}} {{interface}} has no program"
            }
          ]
        },
        {
          "id": 8,
          "type": "timeseries",
          "title": "Agent: CPU and memory",
          "description": "",
          "datasource": {
            "type": "prometheus",
            "uid": "${datasource}"
          },
          "gridPos": {
            "h": 7,
            "w": 12,
            "x": 12,
            "y": 43
          },
          "fieldConfig": {
            "defaults": {
              "unit": "short",
              "min": 0
            },
            "overrides": []
          },
          "targets": [
            {
              "refId": "A",
              "expr": "rate(process_cpu_seconds_total{instance=~\"$instance\"}[5m])",
              "legendFormat": "{{node}} {{instance}} CPU"
            },
            {
              "refId": "B",
              "expr": "process_resident_memory_bytes{instance=~\"$instance\"} / 1e9",
              "legendFormat": "{{node}} {{instance}} GB"
            }
          ]
        },
        {
          "id": 20,
          "type": "timeseries",
          "title": "Redirects after failovers",
          "description": "A skipped one leaves the routers to follow by their rows.",
          "datasource": {
            "type": "prometheus",
            "uid": "${datasource}"
          },
          "gridPos": {
            "h": 7,
            "w": 12,
            "x": 0,
            "y": 50
          },
          "fieldConfig": {
            "defaults": {
              "unit": "short",
              "min": 0
            },
            "overrides": []
          },
          "targets": [
            {
              "refId": "A",
              "expr": "increase(neighsteer_redirects_started_total{instance=~\"$instance\"}[5m])",
              "legendFormat": "{{node}} {{instance}} {{bridge}} started"
            },
            {
              "refId": "B",
              "expr": "increase(neighsteer_redirects_skipped_total{instance=~\"$instance\"}[5m])",
              "legendFormat": "{{node}} {{instance}} {{bridge}} skipped"
            }
          ]
        },
        {
          "id": 21,
          "type": "timeseries",
          "title": "Resubmits left",
          "description": "Of 4,096, for the most expensive ARP or NDP frame. At 0, networks lose frames.",
          "datasource": {
            "type": "prometheus",
            "uid": "${datasource}"
          },
          "gridPos": {
            "h": 7,
            "w": 12,
            "x": 12,
            "y": 50
          },
          "fieldConfig": {
            "defaults": {
              "unit": "short",
              "min": 0
            },
            "overrides": []
          },
          "targets": [
            {
              "refId": "A",
              "expr": "neighsteer_resubmits_left{instance=~\"$instance\"}",
              "legendFormat": "{{node}} {{instance}} {{bridge}}"
            }
          ]
        },
        {
          "id": 25,
          "type": "timeseries",
          "title": "Stale MACs healed",
          "description": "Repairs in five minutes.",
          "datasource": {
            "type": "prometheus",
            "uid": "${datasource}"
          },
          "gridPos": {
            "h": 7,
            "w": 12,
            "x": 0,
            "y": 57
          },
          "fieldConfig": {
            "defaults": {
              "unit": "short",
              "min": 0
            },
            "overrides": []
          },
          "targets": [
            {
              "refId": "A",
              "expr": "sum by (node, instance, kind) (increase(neighsteer_healing_repairs_total{instance=~\"$instance\"}[5m]))",
              "legendFormat": "{{node}} {{instance}} {{kind}}"
            }
          ]
        },
        {
          "id": 26,
          "type": "timeseries",
          "title": "Frames of healing",
          "description": "The agent's own ARP and NDP frames per second.",
          "datasource": {
            "type": "prometheus",
            "uid": "${datasource}"
          },
          "gridPos": {
            "h": 7,
            "w": 12,
            "x": 12,
            "y": 57
          },
          "fieldConfig": {
            "defaults": {
              "unit": "short",
              "min": 0
            },
            "overrides": []
          },
          "targets": [
            {
              "refId": "A",
              "expr": "sum by (node, instance, kind) (rate(neighsteer_healing_frames_total{instance=~\"$instance\"}[5m]))",
              "legendFormat": "{{node}} {{instance}} {{kind}}"
            }
          ]
        }
      ]
    }
---
apiVersion: v1
kind: Service
metadata:
  name: neighsteer-prometheus-discovery
  namespace: ovn-kubernetes
  labels:
    k8s-app: neighsteer
spec:
  selector:
    k8s-app: neighsteer
  clusterIP: None
  publishNotReadyAddresses: true
  ports:
    - name: http-metrics
      port: 9478
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: neighsteer
  namespace: ovn-kubernetes
spec:
  groups:
  - name: neighsteer
    rules:
    - alert: NeighsteerNodeAtRisk
      annotations:
        description: Networks of this node lose neighbours. `neighsteer incidents` on
          the node says which, and what to do.
        runbook_url: https://github.com/neighsteer/neighsteer/blob/main/docs/troubleshooting.md#{{
          $labels.cause }}
        summary: '{{ or $labels.node $labels.instance }}: {{ $labels.cause }}'
      expr: neighsteer_incidents{cause=~"node-address-taken|lookup-limit|old-mac|answer-lost|kernel-table-full|no-carrier|daemon-down|port-missing|stale-flows|frames-dropped|no-flood|not-mirrored|static-binding|host-interface"}
        > 0
      for: 1m
      labels:
        severity: critical
    - alert: NeighsteerNextHopFails
      annotations:
        description: Whole networks of this node lose what is routed through this next
          hop. `neighsteer incidents` on the node names it.
        runbook_url: https://github.com/neighsteer/neighsteer/blob/main/docs/troubleshooting.md#{{
          $labels.cause }}
        summary: '{{ or $labels.node $labels.instance }}: {{ $labels.cause }} of a next
          hop'
      expr: neighsteer_next_hop_incidents > 0
      for: 1m
      labels:
        severity: critical
    - alert: NeighsteerAddressDisputed
      annotations:
        description: '`neighsteer incidents` on the node names the address and the hosts.'
        runbook_url: https://github.com/neighsteer/neighsteer/blob/main/docs/troubleshooting.md#{{
          $labels.cause }}
        summary: '{{ or $labels.node $labels.instance }}: several hosts claim one address'
      expr: neighsteer_incidents{cause="address-disputed"} > 0
      for: 3m
      labels:
        severity: warning
    - alert: NeighsteerIncident
      annotations:
        description: '`neighsteer incidents` on the node says what is wrong, and what
          to do.'
        runbook_url: https://github.com/neighsteer/neighsteer/blob/main/docs/troubleshooting.md#{{
          $labels.cause }}
        summary: '{{ or $labels.node $labels.instance }}: {{ $labels.cause }}'
      expr: neighsteer_incidents{cause!~"node-address-taken|lookup-limit|old-mac|answer-lost|kernel-table-full|no-carrier|daemon-down|port-missing|stale-flows|frames-dropped|no-flood|not-mirrored|static-binding|host-interface"}
        > 0
      for: 15m
      labels:
        severity: warning
    - alert: NeighsteerNearResubmitLimit
      annotations:
        description: At the limit, networks lose ARP and NDP. `neighsteer status` on
          the node says what uses the resubmits.
        runbook_url: https://github.com/neighsteer/neighsteer/blob/main/docs/troubleshooting.md#neighsteernearresubmitlimit
        summary: '{{ or $labels.node $labels.instance }}: a frame on {{ $labels.bridge
          }} has {{ $value }} of 4096 resubmits left'
      expr: neighsteer_resubmits_left < 820
      for: 5m
      labels:
        severity: warning
    - alert: NeighsteerSuspended
      annotations:
        description: The agent cannot mirror, so the fan-out of ARP and NDP is back.
          `neighsteer status` on the node says why.
        runbook_url: https://github.com/neighsteer/neighsteer/blob/main/docs/troubleshooting.md#neighsteersuspended
        summary: '{{ or $labels.node $labels.instance }}: steering of {{ $labels.bridge
          }} is suspended'
      expr: neighsteer_suspended == 1
      for: 5m
      labels:
        severity: critical
    - alert: NeighsteerNeedsSteering
      annotations:
        description: Networks of this node can miss a failover or a new neighbour. `neighsteer
          status` on the node says why.
        runbook_url: https://github.com/neighsteer/neighsteer/blob/main/docs/troubleshooting.md#neighsteerneedssteering
        summary: '{{ or $labels.node $labels.instance }}: {{ $labels.bridge }} needs
          steering'
      expr: neighsteer_needs_steering == 1 unless neighsteer_suspended == 1
      for: 15m
      labels:
        severity: warning
    - alert: NeighsteerPaused
      annotations:
        description: The agent neither steers nor heals until `neighsteer resume`.
        runbook_url: https://github.com/neighsteer/neighsteer/blob/main/docs/troubleshooting.md#neighsteerpaused
        summary: '{{ or $labels.node $labels.instance }}: the agent is paused'
      expr: neighsteer_paused == 1
      for: 1h
      labels:
        severity: warning
    - alert: NeighsteerReloadRefused
      annotations:
        description: The earlier settings apply, and a restart may fail. `neighsteer
          status` on the node says why.
        runbook_url: https://github.com/neighsteer/neighsteer/blob/main/docs/troubleshooting.md#neighsteerreloadrefused
        summary: '{{ or $labels.node $labels.instance }}: the agent has refused its
          new settings'
      expr: neighsteer_reload_refused == 1
      for: 5m
      labels:
        severity: warning
    - alert: NeighsteerNotConverged
      annotations:
        description: '`neighsteer status` on the node says why.'
        runbook_url: https://github.com/neighsteer/neighsteer/blob/main/docs/troubleshooting.md#neighsteernotconverged
        summary: '{{ or $labels.node $labels.instance }}: bridge {{ $labels.bridge }}
          is not as the agent wants it'
      expr: neighsteer_converged == 0
      for: 5m
      labels:
        severity: critical
    - alert: NeighsteerDisconnected
      annotations:
        description: New neighbours do not reach all networks of the node until the
          agent is connected again.
        runbook_url: https://github.com/neighsteer/neighsteer/blob/main/docs/troubleshooting.md#neighsteerdisconnected
        summary: '{{ or $labels.node $labels.instance }}: database {{ $labels.database
          }} is disconnected'
      expr: neighsteer_database_connected == 0
      for: 5m
      labels:
        severity: critical
    - alert: NeighsteerNotAttached
      annotations:
        description: Steering goes on. Frames are not counted, and incidents on the
          wire are not found.
        runbook_url: https://github.com/neighsteer/neighsteer/blob/main/docs/troubleshooting.md#neighsteernotattached
        summary: '{{ or $labels.node $labels.instance }}: no eBPF program on {{ $labels.interface
          }}'
      expr: neighsteer_datapath_attached == 0
      for: 15m
      labels:
        severity: warning
    - alert: NeighsteerMirrorLags
      annotations:
        description: The southbound database or ovn-controller is slow.
        runbook_url: https://github.com/neighsteer/neighsteer/blob/main/docs/troubleshooting.md#neighsteermirrorlags
        summary: '{{ or $labels.node $labels.instance }}: new neighbours of {{ $labels.bridge
          }} wait {{ $value | humanizeDuration }}'
      expr: neighsteer_mirror_lag_seconds > 10
      for: 5m
      labels:
        severity: warning
    - alert: NeighsteerContended
      annotations:
        description: Find that program; the agent restores the flows each time.
        runbook_url: https://github.com/neighsteer/neighsteer/blob/main/docs/troubleshooting.md#neighsteercontended
        summary: '{{ or $labels.node $labels.instance }}: another program removes flows
          from {{ $labels.bridge }}'
      expr: neighsteer_contended == 1
      for: 5m
      labels:
        severity: warning
    - alert: NeighsteerSilent
      annotations:
        description: Without an agent, the fan-out of ARP and NDP is back within 4 s.
        runbook_url: https://github.com/neighsteer/neighsteer/blob/main/docs/troubleshooting.md#neighsteersilent
        summary: '{{ or $labels.node $labels.instance }}: the agent does not answer'
      expr: up == 0 and on (instance) last_over_time(neighsteer_build_info[1d])
      for: 5m
      labels:
        severity: critical
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: monitor-neighsteer
  namespace: ovn-kubernetes
  labels:
    k8s-app: neighsteer
spec:
  endpoints:
    - interval: 30s
      port: http-metrics
      path: /metrics
      relabelings:
        - action: replace
          sourceLabels: [__meta_kubernetes_pod_node_name]
          targetLabel: node
  jobLabel: k8s-app
  namespaceSelector:
    matchNames: [ovn-kubernetes]
  selector:
    matchLabels:
      k8s-app: neighsteer
