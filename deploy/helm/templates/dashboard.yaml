{{- if .Values.monitoring.dashboard }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "dht.name" . }}-dashboard
  labels:
    {{- merge (include "dht.monitoringLabels" . | fromYaml) (dict "grafana_dashboard" "1") | toYaml | nindent 4 }}
data:
  pipelinedht.json: |
    {{- .Files.Get "files/grafana.json" | nindent 4 }}
{{- end }}
