{{/* Short enough for the suffixes that a StatefulSet adds. */}}
{{- define "ipfs-kit.name" -}}
{{- .Release.Name | replace "." "-" | trunc 45 | trimSuffix "-" -}}
{{- end -}}

{{/* Takes the root and a role. */}}
{{- define "ipfs-kit.labels" -}}
app.kubernetes.io/name: ipfs-kit
app.kubernetes.io/instance: {{ (first .).Release.Name | quote }}
app.kubernetes.io/component: {{ last . }}
{{- end -}}

{{- define "ipfs-kit.image" -}}
{{- required "set image.repository to where you have pushed the image" .Values.image.repository -}}
:{{ .Values.image.tag | default .Chart.AppVersion }}
{{- end -}}

{{/* The chart's own settings. Takes the root and a role. */}}
{{- define "ipfs-kit.env" -}}
{{- $root := first . -}}
IPFS_KIT_PATH: /data/repo
IPFS_KIT_API_ADDRESS: 0.0.0.0:5001
IPFS_KIT_MONITOR_ADDRESS: 0.0.0.0:9464
IPFS_KIT_LOGGING_FORMAT: json
IPFS_KIT_DISCOVERY_MDNS: "false"
IPFS_KIT_CLUSTER_JOIN: {{ include "ipfs-kit.name" $root }}-master.{{ $root.Release.Namespace }}.svc.{{ $root.Values.clusterDomain }}:4001
IPFS_KIT_CLUSTER_SECRET_FILE: /secrets/{{ last . }}.secret
{{- if eq (last .) "master" }}
IPFS_KIT_CLUSTER_EXPECT: {{ $root.Values.master.replicas | quote }}
IPFS_KIT_API_FIRST_TOKEN_FILE: /secrets/api-token
{{- end }}
{{- end -}}
