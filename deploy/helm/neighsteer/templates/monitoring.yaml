{{- include "neighsteer.prepare" . }}
{{- $namespace := toYaml .Values._derived.namespace }}
{{- if .Values.monitoring.enableServiceMonitor }}
apiVersion: v1
kind: Service
{{ include "neighsteer.metadata" (dict "top" $.Values "name" (print (trunc 42 .Values._derived.name) "-prometheus-discovery") "labels" (dict "k8s-app" "neighsteer")) }}
spec:
  selector:
    k8s-app: neighsteer
  clusterIP: None
  publishNotReadyAddresses: true
  ports:
    - name: http-metrics
      port: {{ .Values.global.neighsteer.metricsPort }}
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
{{ include "neighsteer.metadata" (dict "top" $.Values "name" (print "monitor-" .Values._derived.name) "labels" (merge dict (.Values.monitoring.commonServiceMonitorSelectorLabels | default dict) (dict "k8s-app" "neighsteer"))) }}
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
    matchNames: [{{ $namespace }}]
  selector:
    matchLabels:
      k8s-app: neighsteer
{{- end }}
{{- if .Values.monitoring.enablePrometheusRule }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
{{ include "neighsteer.metadata" (dict "top" $.Values "labels" .Values.monitoring.commonServiceMonitorSelectorLabels) }}
spec:
  {{- .Files.Get "monitoring/rules.yaml" | fromYaml | toYaml | nindent 2 }}
{{- end }}
{{- if .Values.monitoring.enableDashboard }}
---
apiVersion: v1
kind: ConfigMap
{{ include "neighsteer.metadata" (dict "top" $.Values "suffix" "-dashboard" "labels" (dict "grafana_dashboard" "1")) }}
data:
  neighsteer.json: |-
    {{- .Files.Get "monitoring/dashboard.json" | nindent 4 }}
{{- end }}
