{{- if .Values.monitoring.podMonitor }}
{{- $name := include "dht.name" . }}
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ $name }}
  labels:
    {{- include "dht.monitoringLabels" . | nindent 4 }}
spec:
  selector: {matchLabels: {{ include "dht.selector" . }}}
  podMetricsEndpoints:
    - port: http
      interval: {{ .Values.monitoring.interval }}
      authorization:
        credentials:
          name: {{ .Values.monitoring.tokenSecret.name | default (print $name "-tokens") | quote }}
          key: {{ .Values.monitoring.tokenSecret.key | quote }}
      {{- /* While plain HTTP is allowed, some pods may not have their certificate yet. */}}
      {{- if and .Values.tls.secretName (not .Values.tls.allowPlain) }}
      scheme: https
      tlsConfig:
        {{- with .Values.monitoring.tlsConfig }}
        {{- toYaml . | nindent 8 }}
        {{- else }}
        serverName: {{ include "dht.host" . }}
        ca: {secret: {name: {{ .Values.tls.secretName | quote }}, key: ca.crt}}
        {{- end }}
      {{- end }}
      relabelings:
        - {targetLabel: job, replacement: {{ include "dht.job" . | quote }}}
        # Identify nodes by pod name, because a pod's address changes with each restart.
        - {targetLabel: instance, sourceLabels: [__meta_kubernetes_pod_name]}
{{- end }}
