{{- $policy := eq (int .Values.master.replicas) 1 | ternary "IfHealthyBudget" "AlwaysAllow" }}
{{- range $role := include "ipfs-kit.roles" . | splitList " " }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "ipfs-kit.name" $ }}-{{ $role }}
  labels: {{- include "ipfs-kit.labels" (list $ $role) | nindent 4 }}
spec:
  maxUnavailable: 1
  unhealthyPodEvictionPolicy: {{ $.Values.unhealthyPodEvictionPolicy | default $policy }}
  selector:
    matchLabels: {{- include "ipfs-kit.labels" (list $ $role) | nindent 6 }}
{{- end }}
