{{- if .Values.monitoring.alerts }}
{{- $groups := (.Files.Get "files/alerts.yml" | fromYaml).groups | required "files/alerts.yml has no rules: it is a symbolic link, so use a packaged chart or a checkout that has links" }}
{{- /* Every selector gets this release's job. Otherwise each release would also alert for all others. */}}
{{- $job := printf "job=%q" (include "dht.job" .) }}
{{- range $groups }}
  {{- range .rules }}
    {{- $expr := .expr | replace `job="dht"` $job }}
    {{- $expr = regexReplaceAll `\b(dht_\w+)\{` $expr (printf "${1}{%s, " $job) }}
    {{- $expr = regexReplaceAll `\b(dht_\w+)([^\w{]|$)` $expr (printf "${1}{%s}${2}" $job) }}
    {{- $_ := set . "expr" $expr }}
  {{- end }}
{{- end }}
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ include "dht.name" . }}
  labels:
    {{- include "dht.monitoringLabels" . | nindent 4 }}
spec:
  groups:
    {{- toYaml $groups | nindent 4 }}
{{- end }}
