apiVersion: v1
kind: Service
metadata:
  name: {{ include "dht.name" . }}
  labels:
    {{- include "dht.labels" . | nindent 4 }}
  {{- with .Values.service.annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  {{- if ne .Values.service.type "ClusterIP" }}
  type: {{ .Values.service.type }}
  {{- end }}
  selector: {{ include "dht.selector" . }}
  ports: [{name: http, port: 9876}]
---
# The nodes discover each other through this headless service.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "dht.name" . }}-nodes
  labels:
    {{- include "dht.labels" . | nindent 4 }}
spec:
  clusterIP: None
  # A node is ready only when it has a quorum, so discovery must include pods that are not ready.
  publishNotReadyAddresses: true
  selector: {{ include "dht.selector" . }}
  # By the port's name, a service mesh would expect plain HTTP, which the nodes do not speak among themselves.
  ports: [{name: http, port: 9876, appProtocol: tcp}]
