{{- include "neighsteer.prepare" . }}
{{- if .Values._derived.hasPriorityClass }}
apiVersion: scheduling.k8s.io/v1
kind: PriorityClass
{{ include "neighsteer.metadata" (dict "top" $.Values "namespace" "") }}
description: For neighsteer's agents. In an upgrade, a node has two of them, and the second must not evict a pod.
# The highest value outside the system's own classes.
value: 1000000000
preemptionPolicy: Never
{{- end }}
