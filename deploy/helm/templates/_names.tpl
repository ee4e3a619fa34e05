{{- define "dht.name" -}}
{{- .Values.fullnameOverride | default (contains "dht" .Release.Name | ternary .Release.Name (print .Release.Name "-dht")) -}}
{{- end }}

{{/* The selector of a StatefulSet is immutable, and clusters were installed with this one. */}}
{{- define "dht.selector" -}}
{app: {{ include "dht.name" . | quote }}}
{{- end }}

{{- define "dht.labels" -}}
app.kubernetes.io/name: {{ .Chart.Name }}
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{/* The tag or digest that image.repository has, if any. A registry's port is neither. */}}
{{- define "dht.imagePin" -}}
{{- regexFind "[:@][^/]*$" .Values.image.repository -}}
{{- end }}

{{- define "dht.image" -}}
{{- $tag := .Values.image.tag | default (include "dht.imagePin" . | empty | ternary .Chart.AppVersion "" | replace "+" "_") -}}
{{- .Values.image.repository }}{{ with $tag }}:{{ . }}{{ end -}}
{{- end }}

{{- define "dht.secretName" -}}
{{- .Values.auth.secretName | default (include "dht.name" .) -}}
{{- end }}

{{/* The name under which clients reach the nodes, and which the nodes' certificate must have. */}}
{{- define "dht.host" -}}
{{- include "dht.name" . }}.{{ .Release.Namespace }}.svc
{{- end }}

{{/* The label "job" of the metrics. It tells releases apart. */}}
{{- define "dht.job" -}}
{{- .Release.Namespace }}/{{ include "dht.name" . -}}
{{- end }}

{{- define "dht.monitoringLabels" -}}
{{- merge (include "dht.labels" . | fromYaml) (.Values.monitoring.labels | default dict) | toYaml -}}
{{- end }}
