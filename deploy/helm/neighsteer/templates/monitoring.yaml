{{- include "neighsteer.restoreDefaults" . }}
{{- $namespace := .Values.global.neighsteer.namespace | default .Release.Namespace }}
{{- if .Values.monitoring.enableServiceMonitor }}
apiVersion: v1
kind: Service
metadata:
  name: neighsteer-prometheus-discovery
  namespace: {{ $namespace }}
  labels:
    k8s-app: neighsteer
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
metadata:
  name: monitor-neighsteer
  namespace: {{ $namespace }}
  labels:
    k8s-app: neighsteer
    {{- with .Values.monitoring.commonServiceMonitorSelectorLabels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  endpoints:
    - interval: 30s
      port: http-metrics
      path: /metrics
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
metadata:
  name: neighsteer
  namespace: {{ $namespace }}
  {{- with .Values.monitoring.commonServiceMonitorSelectorLabels }}
  labels:
    {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  {{- .Files.Get "monitoring/rules.yaml" | fromYaml | toYaml | nindent 2 }}
{{- end }}
{{- if .Values.monitoring.enableDashboard }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: neighsteer-dashboard
  namespace: {{ $namespace }}
  labels:
    grafana_dashboard: "1"
data:
  neighsteer.json: |-
    {{- .Files.Get "monitoring/dashboard.json" | nindent 4 }}
{{- end }}
