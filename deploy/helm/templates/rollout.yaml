{{- if .Values.rollout.image }}
{{- $name := include "dht.name" . }}
{{- $pods := list }}
{{- range until (int .Values.replicas) }}
  {{- $pods = append $pods (printf "%s-%d" $name .) }}
{{- end }}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $name }}-rollout
  labels:
    {{- include "dht.labels" . | nindent 4 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $name }}-rollout
  labels:
    {{- include "dht.labels" . | nindent 4 }}
rules:
  - {apiGroups: [apps], resources: [statefulsets], verbs: [get], resourceNames: [{{ quote $name }}]}
  - {apiGroups: [""], resources: [pods], verbs: [get, list]}
  - {apiGroups: [""], resources: [pods/exec], verbs: [get, create], resourceNames: {{ toJson $pods }}}
  - {apiGroups: [""], resources: [pods/eviction], verbs: [create], resourceNames: {{ toJson $pods }}}
  {{- if eq (len $pods) 1 }}
  - {apiGroups: [""], resources: [pods], verbs: [delete], resourceNames: {{ toJson $pods }}}
  {{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $name }}-rollout
  labels:
    {{- include "dht.labels" . | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}-rollout}
subjects: [{kind: ServiceAccount, name: {{ $name }}-rollout, namespace: {{ quote .Release.Namespace }}}]
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-rollout
  labels:
    {{- include "dht.labels" . | nindent 4 }}
data:
  rollout.sh: {{ .Files.Get "files/kubernetes-rollout.sh" | toJson }}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}-rollout
  labels:
    {{- include "dht.labels" . | nindent 4 }}
  annotations:
    helm.sh/hook: post-upgrade,post-rollback
    # A Job that has failed stays, because its log says what the rollout waited for.
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  backoffLimit: 0
  template:
    metadata:
      # Omit the label "app", so that the Services and the disruption budget do not select this pod.
      labels:
        {{- include "dht.labels" . | nindent 8 }}
    spec:
      restartPolicy: Never
      serviceAccountName: {{ $name }}-rollout
      {{- include "dht.podSettings" . | trim | nindent 6 }}
      containers:
        - name: rollout
          image: {{ quote .Values.rollout.image }}
          command: [sh, /script/rollout.sh, -n, {{ quote .Release.Namespace }}]
          env:
            - {name: ROLLOUT_STATEFULSET, value: {{ quote $name }}}
            - {name: ROLLOUT_TIMEOUT, value: {{ int .Values.rollout.timeoutSeconds | quote }}}
            - {name: HOME, value: /tmp} # for kubectl's cache
          resources:
            requests: {cpu: 50m, memory: 64Mi}
            limits: {memory: 256Mi}
          {{- include "dht.containerSecurity" . | nindent 10 }}
          volumeMounts:
            - {name: script, mountPath: /script}
            - {name: tmp, mountPath: /tmp}
      volumes:
        - {name: script, configMap: {name: {{ $name }}-rollout}}
        - {name: tmp, emptyDir: {}}
{{- end }}
