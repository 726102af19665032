apiVersion: v1
kind: Service
metadata:
  name: {{ include "ipfs-kit.name" . }}
  labels: {{- include "ipfs-kit.labels" (list . "api") | nindent 4 }}
  annotations: {{ toJson .Values.service.annotations }}
spec:
  type: {{ .Values.service.type }}
  # Content that was added is on one master until the cluster pins it.
  sessionAffinity: ClientIP
  selector: {{- include "ipfs-kit.labels" (list . "master") | nindent 4 }}
  ports:
    - {name: api, port: 5001, targetPort: api}
{{- range $role := list "master" "worker" }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ include "ipfs-kit.name" $ }}-{{ $role }}
  labels: {{- include "ipfs-kit.labels" (list $ $role) | nindent 4 }}
spec:
  clusterIP: None
  # Masters have to find each other before any is ready.
  publishNotReadyAddresses: true
  selector: {{- include "ipfs-kit.labels" (list $ $role) | nindent 4 }}
  ports:
    - {name: swarm, port: 4001, targetPort: swarm}
    - {name: monitor, port: 9464, targetPort: monitor}
{{- end }}
{{- if int (.Values.gateway).replicas }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ include "ipfs-kit.name" . }}-gateway
  labels: {{- include "ipfs-kit.labels" (list . "gateway") | nindent 4 }}
  annotations: {{ (.Values.gateway.service).annotations | default dict | toJson }}
spec:
  type: {{ (.Values.gateway.service).type | default "ClusterIP" }}
  selector: {{- include "ipfs-kit.labels" (list . "gateway") | nindent 4 }}
  ports:
    - {name: gateway, port: {{ if .Values.gateway.tlsSecret }}443{{ else }}80{{ end }}, targetPort: gateway}
{{- end }}
