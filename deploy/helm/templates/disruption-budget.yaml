apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "dht.name" . }}
  labels:
    {{- include "dht.labels" . | nindent 4 }}
spec:
  maxUnavailable: 1
  selector: {matchLabels: {{ include "dht.selector" . }}}
