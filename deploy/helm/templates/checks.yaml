{{- /* Checks that values.schema.json cannot express, or not with a helpful message. This file renders nothing. */ -}}
{{- $name := include "dht.name" . }}

{{- /* Kubernetes appends 11 characters for the label controller-revision-hash, and creates no pod if that exceeds 63. */ -}}
{{- if not (regexMatch "^[a-z]([a-z0-9-]{0,50}[a-z0-9])?$" $name) }}
  {{- fail (printf "the name %q must start with a letter, and have at most 52 lower-case letters, digits and hyphens: choose another release name, or set fullnameOverride" $name) }}
{{- end }}

{{- if and .Values.image.tag (regexMatch "[:@][^/]*$" .Values.image.repository) }}
  {{- fail "image.repository already has a tag or digest: move it to image.tag" }}
{{- end }}

{{- with .Values.tls }}
  {{- if and (not .secretName) (or .clientCASecretName .allowPlain) }}
    {{- /* Without a certificate, --plain would admit nodes that lack the cluster secret. */ -}}
    {{- fail "tls.clientCASecretName and tls.allowPlain need tls.secretName" }}
  {{- end }}
  {{- if and .clientCASecretName (eq .clientCASecretName (toString $.Values.auth.nodeCertsSecretName)) }}
    {{- fail "tls.clientCASecretName must differ from auth.nodeCertsSecretName, or every client could act as a node" }}
  {{- end }}
{{- end }}

{{- if and .Values.monitoring.alerts (not .Values.monitoring.podMonitor) }}
  {{- fail "monitoring.alerts needs monitoring.podMonitor: the alerts select its job" }}
{{- end }}

{{- if hasKey (.Values.podLabels | default dict) "app" }}
  {{- fail "podLabels cannot set \"app\": the Services and the StatefulSet select pods by it" }}
{{- end }}

{{- range .Values.extraArgs }}
  {{- if regexMatch "^(--(name|host|port|advertise|data-dir|secret|secret-file|node-certs|tokens)(=|$)|-[nkp])" . }}
    {{- /* Only the flag is shown, because its value may be a secret. */ -}}
    {{- fail (printf "extraArgs cannot have %s: the chart sets the nodes' names, addresses, data directory and credentials" (regexFind "^(--[a-z-]+|-.)" .)) }}
  {{- end }}
{{- end }}
{{- range .Values.extraEnv }}
  {{- if regexMatch "^(POD_(NAME|IP)|DHT_(NAME|HOST|PORT|ADVERTISE|DATA_DIR|SECRET|SECRET_FILE|NODE_CERTS|TOKENS))$" .name }}
    {{- fail (printf "extraEnv cannot have %s: the chart sets the nodes' names, addresses, data directory and credentials" .name) }}
  {{- end }}
{{- end }}

{{- /*
A pod that is removed while it is a member counts as down, and two of three take the quorum with them. A node that has
left is not ready. lookup finds nothing in "helm template".
*/ -}}
{{- with lookup "apps/v1" "StatefulSet" .Release.Namespace $name }}
  {{- range untilStep (int $.Values.replicas) (int .spec.replicas) 1 }}
    {{- $pod := printf "%s-%d" $name . }}
    {{- range dig "status" "conditions" list (lookup "v1" "Pod" $.Release.Namespace $pod) }}
      {{- if and (eq .type "Ready") (eq .status "True") }}
        {{- fail (printf "replicas=%d would remove %s, which is still a member: keep the number of replicas, or run \"dht leave %s\" to its end and wait until the pod is not ready" (int $.Values.replicas) $pod $pod) }}
      {{- end }}
    {{- end }}
  {{- end }}
{{- end }}
