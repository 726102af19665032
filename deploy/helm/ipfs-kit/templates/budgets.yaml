{{- range $role := list "master" "worker" }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "ipfs-kit.name" $ }}-{{ $role }}
  labels: {{- include "ipfs-kit.labels" (list $ $role) | nindent 4 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- include "ipfs-kit.labels" (list $ $role) | nindent 6 }}
{{- end }}
