# OpenShift 4.17 and later. Add `--set steer=true` to steer.
# Install into a namespace of its own, `neighsteer`: see docs/install.md, "OpenShift".
global:
  neighsteer:
    hostPaths:
      ovn: /var/run/ovn-ic
    securityContextConstraints: privileged
    # The sockets of Open vSwitch belong to the user openvswitch.
    addedCapabilities: ["DAC_OVERRIDE"]
