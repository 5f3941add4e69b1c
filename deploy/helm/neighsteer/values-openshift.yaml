# OpenShift 4.14 and later, where each node has its own OVN databases. Add `--set steer=true` to steer.
# Install into a namespace of its own, `neighsteer`: see docs/install.md, "OpenShift".
global:
  neighsteer:
    hostPaths:
      ovn: /var/run/ovn-ic
    securityContextConstraints: privileged
    # The sockets of Open vSwitch belong to the user openvswitch.
    addedCapabilities: ["DAC_OVERRIDE"]
