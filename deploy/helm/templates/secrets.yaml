{{- /*
These are hooks, so Helm creates them once and never touches them again. As ordinary objects, a rollback would bring
back a rotated secret and revoked tokens, and an uninstall would delete the tokens of the data that it keeps.
*/ -}}
{{- if and .Values.auth.generate .Release.IsInstall (not (lookup "v1" "Secret" .Release.Namespace (include "dht.secretName" .))) }}
{{- $admin := randAlphaNum 32 }}
{{- $metrics := randAlphaNum 32 }}
{{- $backup := randAlphaNum 32 }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ include "dht.secretName" . | quote }}
  labels:
    {{- include "dht.labels" . | nindent 4 }}
  annotations: {helm.sh/hook: pre-install}
data:
  secret: {{ printf "%s\n" (randAlphaNum 32) | b64enc }}
  tokens: {{ printf "admin %s read: write: membership metrics\nprometheus %s metrics\nbackup %s read:\n" (sha256sum $admin) (sha256sum $metrics) (sha256sum $backup) | b64enc }}
---
# The tokens themselves are for clients, and for commands that run in a pod. The nodes check only their hashes.
apiVersion: v1
kind: Secret
metadata:
  name: {{ include "dht.name" . }}-tokens
  labels:
    {{- include "dht.labels" . | nindent 4 }}
  annotations: {helm.sh/hook: pre-install}
data:
  admin: {{ b64enc $admin }}
  metrics: {{ b64enc $metrics }}
  backup: {{ b64enc $backup }}
{{- end }}
