# What `neighsteer agent --nodes PATH` reads of Node and UplinkState objects. Other fields may be there, too.
# This is an example, and nothing to apply to a cluster. Add a Node like this one for the agent's own node, with its system-id.
apiVersion: v1
kind: Node
metadata:
  name: worker-2
  annotations:
    k8s.ovn.org/node-chassis-id: 7c9cbd5b-6e4c-4d2e-8e39-4f1b8e8e0a02   # system-id of its Open vSwitch
    k8s.ovn.org/l3-gateway-config: |
      {"default":{"mode":"shared","mac-address":"02:42:ac:12:00:04",
                  "ip-addresses":["172.18.0.4/16","fd00::4/64"],"next-hops":["172.18.0.1"]}}
status:
  addresses:
    - {type: InternalIP, address: 172.18.0.4}
    - {type: InternalIP, address: "fd00::4"}
---
apiVersion: k8s.ovn.org/v1alpha1        # only where networks have uplinks of their own
kind: UplinkState
metadata: {name: up.worker-2}
spec: {uplinkName: up, nodeName: worker-2}
status:
  ovsBridge: {name: br-up}
  macAddress: "02:42:ac:13:00:04"
  ipAddresses: ["172.19.0.4/16"]
  defaultGateways: ["172.19.0.1"]
