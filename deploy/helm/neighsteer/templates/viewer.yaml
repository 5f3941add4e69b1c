{{- include "neighsteer.prepare" . }}
{{- if .Values._derived.hasRoles }}
# For users of `kubectl neighsteer` who only look: see docs/reference/plugin.md, "Rights". The chart binds these roles to nobody.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
{{ include "neighsteer.metadata" (dict "top" $.Values "suffix" "-viewer") }}
rules:
  - apiGroups: [""]
    resources: ["pods"]
    verbs: ["list"]
  # `status --wait` waits for nodes that a rollout has not reached yet.
  - apiGroups: ["apps"]
    resources: ["daemonsets"]
    verbs: ["list"]
  # The agent's HTTP port only reads. A WebSocket begins with a GET, and newer API servers also require `create`.
  - apiGroups: [""]
    resources: ["pods/portforward"]
    verbs: ["get", "create"]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
{{ include "neighsteer.metadata" (dict "top" $.Values "suffix" "-viewer" "namespace" "") }}
rules:
  # `why` finds the pod's node.
  - apiGroups: [""]
    resources: ["pods"]
    verbs: ["get"]
  # `neighbors` names the owner of an address, and `status` the nodes without an agent.
  - apiGroups: [""]
    resources: ["nodes", "services"]
    verbs: ["list"]
  - apiGroups: ["k8s.ovn.org"]
    resources: ["egressips"]
    verbs: ["list"]
{{- end }}
