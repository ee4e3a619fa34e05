{{- /* After "helm upgrade --reuse-values" from a chart without backups, these values are missing. */ -}}
{{- $backup := .Values.backup | default dict -}}
{{- if $backup.repository }}
{{- if not (and $backup.every $backup.keep $backup.tokenSecret $backup.tempSize) }}
  {{- fail "backup needs every, keep, tokenSecret and tempSize: to get their defaults, upgrade with -f instead of --reuse-values" }}
{{- end }}
{{- if eq (hasPrefix "s3://" $backup.repository) (not (empty $backup.claimName)) }}
  {{- fail "a directory in backup.repository needs backup.claimName, and a bucket takes none" }}
{{- end }}
{{- $name := include "dht.name" . }}
{{- /* Secrets with a ca.crt, by their directory in /etc. */}}
{{- $authorities := dict "s3-ca" $backup.s3CASecretName }}
{{- $tokenSecret := dict "name" ($backup.tokenSecret.name | default (print $name "-tokens")) "key" $backup.tokenSecret.key }}
{{- if $backup.maintenance }}
  {{- $tokenSecret = dict "name" (print $name "-tokens") "key" "admin" }}
{{- end }}
{{- /* Only the token's file follows a change of the Secret. The variable is for older images. */}}
{{- $env := dict
  "DHT_ADDR" (dict "value" (printf "%s://%s:9876" (empty .Values.tls.secretName | ternary "http" "https") (include "dht.host" .)))
  "DHT_TOKEN" (dict "valueFrom" (dict "secretKeyRef" $tokenSecret))
  "DHT_TOKEN_FILE" (dict "value" "/etc/dht-token/token")
  "TMPDIR" (dict "value" "/tmp")
}}
{{- if .Values.tls.secretName }}
  {{- $_ := set $authorities "dht-ca" ($backup.caSecretName | default .Values.tls.secretName) }}
  {{- $_ := set $env "DHT_CA" (dict "value" "/etc/dht-ca/ca.crt") }}
{{- end }}
{{- if $backup.s3CASecretName }}
  {{- $_ := set $env "AWS_CA_BUNDLE" (dict "value" "/etc/s3-ca/ca.crt") }}
{{- end }}
{{- $mountsToken := true }}
{{- range $backup.extraEnv }}
  {{- if eq .name "DHT_TOKEN" }}
    {{- $mountsToken = false }}
    {{- $_ := unset $env "DHT_TOKEN_FILE" }}
  {{- end }}
  {{- $_ := set $env .name . }}
{{- end }}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}-backup
  labels:
    {{- include "dht.labels" . | nindent 4 }}
spec:
  # A repository has one writer, so the old pod must end before the new one starts.
  replicas: 1
  strategy: {type: Recreate}
  selector: {matchLabels: {pipelinedht/backup-of: {{ quote $name }}}}
  template:
    metadata:
      # Omit the label "app", so that the Services and the disruption budget do not select this pod.
      labels:
        pipelinedht/backup-of: {{ quote $name }}
        {{- merge (include "dht.labels" . | fromYaml) (.Values.podLabels | default dict) | toYaml | nindent 8 }}
    spec:
      {{- with $backup.serviceAccountName }}
      serviceAccountName: {{ quote . }}
      {{- end }}
      {{- include "dht.podSettings" . | trim | nindent 6 }}
      containers:
        - name: backup
          image: {{ include "dht.image" . | quote }}
          {{- with .Values.image.pullPolicy }}
          imagePullPolicy: {{ . }}
          {{- end }}
          {{- if $backup.maintenance }}
          args: [pause, 8760h]
          {{- else }}
          args:
            - backup
            - {{ printf "%s/" (trimSuffix "/" $backup.repository) | quote }}
            - --every={{ $backup.every }}
            - --keep={{ $backup.keep }}
          {{- end }}
          {{- with $backup.envSecretName }}
          envFrom: [{secretRef: {name: {{ quote . }}}}]
          {{- end }}
          env:
            {{- range $variable, $source := $env }}
            - {{ set $source "name" $variable | toJson }}
            {{- end }}
          {{- with $backup.resources }}
          resources:
            {{- toYaml . | nindent 12 }}
          {{- end }}
          {{- include "dht.containerSecurity" . | nindent 10 }}
          volumeMounts:
            - {name: tmp, mountPath: /tmp}
            {{- if $backup.claimName }}
            - {name: repository, mountPath: /backup}
            {{- end }}
            {{- range $volume, $secret := $authorities }}
            {{- if $secret }}
            - {name: {{ $volume }}, mountPath: /etc/{{ $volume }}, readOnly: true}
            {{- end }}
            {{- end }}
            {{- if $mountsToken }}
            - {name: dht-token, mountPath: /etc/dht-token, readOnly: true}
            {{- end }}
      volumes:
        - name: tmp # an emptyDir would block drains
          ephemeral:
            volumeClaimTemplate:
              spec:
                accessModes: [ReadWriteOnce]
                {{- with .Values.storage.className }}
                storageClassName: {{ quote . }}
                {{- end }}
                resources: {requests: {storage: {{ $backup.tempSize }}}}
        {{- with $backup.claimName }}
        - {name: repository, persistentVolumeClaim: {claimName: {{ quote . }}}}
        {{- end }}
        {{- range $volume, $secret := $authorities }}
        {{- if $secret }}
        - name: {{ $volume }}
          secret:
            secretName: {{ quote $secret }}
            items: [{key: ca.crt, path: ca.crt}] # the Secret may hold a key, too
        {{- end }}
        {{- end }}
        {{- if $mountsToken }}
        - name: dht-token
          secret:
            secretName: {{ quote $tokenSecret.name }}
            items: [{key: {{ quote $tokenSecret.key }}, path: token}]
        {{- end }}
{{- end }}
