# The rights that `kubectl neighsteer` needs: see docs/reference/plugin.md, "Rights". Bind them to a user or a group.
#
# Enough for every command but why. The chart has roles for users who only look. Exec cannot be limited to some pods of a DaemonSet or to some
# commands: who has this Role is root on the nodes, through any privileged pod of this namespace.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: neighsteer-user
  namespace: ovn-kubernetes
rules:
  - apiGroups: [""]
    resources: ["pods"]
    verbs: ["list"]
  # `status --wait` waits for nodes that a rollout has not reached yet.
  - apiGroups: ["apps"]
    resources: ["daemonsets"]
    verbs: ["list"]
  # Exec over a WebSocket is a GET. Newer API servers also require `create`.
  - apiGroups: [""]
    resources: ["pods/exec"]
    verbs: ["get", "create"]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: neighsteer-user
rules:
  # `why` finds the pod's node. A RoleBinding in the pod's namespace is enough for that.
  - apiGroups: [""]
    resources: ["pods"]
    verbs: ["get"]
  # `neighbors` names the owner of an address. Nodes are also for --node-selector, and to name those without an agent.
  - apiGroups: [""]
    resources: ["nodes", "services"]
    verbs: ["list"]
  - apiGroups: ["k8s.ovn.org"]
    resources: ["egressips"]
    verbs: ["list"]
