{{- include "neighsteer.prepare" . }}
{{- if .Values.networkPolicy.enabled }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
{{ include "neighsteer.metadata" (dict "top" $.Values "labels" (dict "k8s-app" "neighsteer")) }}
spec:
  podSelector:
    matchLabels:
      k8s-app: neighsteer
  policyTypes: ["Ingress"]
  ingress:
    - from:
        {{- toYaml .Values.networkPolicy.from | nindent 8 }}
      ports:
        - port: {{ .Values.global.neighsteer.metricsPort }}
          protocol: TCP
{{- end }}
