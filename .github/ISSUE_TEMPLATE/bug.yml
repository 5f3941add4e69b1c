name: Bug report
description: The agent or the plugin does something wrong, or a diagnosis is false
body:
  - type: markdown
    attributes:
      value: Report a vulnerability privately instead, under Security, "Report a vulnerability".
  - type: textarea
    id: problem
    attributes:
      label: What happened, and what did you expect?
      description: Give the commands that you ran, their output, and the agent's log.
    validations:
      required: true
  - type: input
    id: version
    attributes:
      label: Version
      description: The output of `neighsteer version`, or of `kubectl neighsteer --version`.
    validations:
      required: true
  - type: textarea
    id: bundle
    attributes:
      label: Bundle
      description: |
        A bundle records what neighsteer reads of a node, so that we can repeat its diagnosis. Record one while the problem lasts, and
        drop the file here. Recording changes nothing on the node.

        * On the node, as root: `neighsteer bundle case.tar.gz`
        * In a cluster: `kubectl neighsteer bundle case --node NODE`, and attach the `.tar.gz` files of the folder `case`

        **This issue is public.** A bundle has no key or token, but it has the names of networks and pods, IP addresses and MACs. If you cannot
        share these, say so, and paste what you can of `neighsteer doctor`, `status` and `incidents`.
    validations:
      required: true
  - type: textarea
    id: cluster
    attributes:
      label: Cluster
      description: The release of OVN-Kubernetes or OpenShift, the number of user-defined networks, and how you installed neighsteer.
