{{- range $role := include "ipfs-kit.roles" . | splitList " " }}
{{- with (get $.Values $role).settings }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "ipfs-kit.name" $ }}-{{ $role }}
  labels: {{- include "ipfs-kit.labels" (list $ $role) | nindent 4 }}
data:
  config.json: | {{- toPrettyJson . | nindent 4 }}
{{- end }}
{{- end }}
