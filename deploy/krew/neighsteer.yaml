# `cargo xtask package` fills in the version, and adds a platform for each archive that it has built.
apiVersion: krew.googlecontainertools.github.com/v1alpha2
kind: Plugin
metadata:
  name: neighsteer
spec:
  version: v@VERSION@
  homepage: https://github.com/neighsteer/neighsteer
  shortDescription: Diagnose ARP and NDP on OVN-Kubernetes nodes
  description: |
    Queries the neighsteer agents of all nodes and merges their answers:
    status, incidents such as a duplicate address, why a pod cannot reach
    an address, which nodes have too many networks for ARP and IPv6
    neighbour discovery (NDP) to work, and support bundles.
  caveats: |
    Except with --from, the cluster needs the neighsteer agents. You need
    the rights to list their pods and to forward their ports. All commands
    but status, incidents, neighbors and why --passive also need exec.
    For completion, link kubectl_complete-neighsteer from the plugin's
    folder in krew's store into PATH.
  platforms:
