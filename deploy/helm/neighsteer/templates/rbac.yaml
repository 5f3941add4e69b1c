{{- include "neighsteer.restoreDefaults" . }}
{{- $namespace := .Values.global.neighsteer.namespace | default .Release.Namespace }}
{{- $account := .Values.serviceAccount | default dict }}
{{- $accountName := include "neighsteer.serviceAccountName" . }}
{{- if dig "create" true $account }}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $accountName }}
  namespace: {{ $namespace }}
  {{- with $account.annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
automountServiceAccountToken: false
{{- end }}
---
{{- /* Without a DaemonSet, the role has the warnings. */}}
{{- if not .Subcharts }}
{{- range include "neighsteer.warnings" . | fromJsonArray }}
# WARNING: {{ . }}
{{- end }}
{{- end }}
# The agent reads the nodes' addresses and MACs, which every router of a node needs. It writes only events about its
# own node.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: neighsteer
rules:
  - apiGroups: [""]
    resources: ["nodes"]
    verbs: ["get", "list", "watch"]
  - apiGroups: ["k8s.ovn.org"]
    resources: ["uplinkstates"]
    verbs: ["get", "list", "watch"]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: neighsteer
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: neighsteer
subjects:
  - kind: ServiceAccount
    name: {{ $accountName }}
    namespace: {{ $namespace }}
---
# Events about nodes are in this namespace.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: neighsteer-events
  namespace: default
rules:
  - apiGroups: [""]
    resources: ["events"]
    verbs: ["create"]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: neighsteer-events
  namespace: default
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: neighsteer-events
subjects:
  - kind: ServiceAccount
    name: {{ $accountName }}
    namespace: {{ $namespace }}
{{- with .Values.global.neighsteer.securityContextConstraints }}
---
# OpenShift admits a pod with the host's network and folders only if its account may use such constraints.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: neighsteer-scc
  namespace: {{ $namespace }}
rules:
  - apiGroups: ["security.openshift.io"]
    resources: ["securitycontextconstraints"]
    resourceNames: [{{ quote . }}]
    verbs: ["use"]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: neighsteer-scc
  namespace: {{ $namespace }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: neighsteer-scc
subjects:
  - kind: ServiceAccount
    name: {{ $accountName }}
    namespace: {{ $namespace }}
{{- end }}
