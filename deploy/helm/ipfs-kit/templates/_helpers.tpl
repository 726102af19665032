{{/* `helm upgrade --reuse-values` ignores this chart's values.yaml, so any value that chart 0.1.0 lacks may be absent. */}}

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

{{/* Takes the root and a role. */}}
{{- define "ipfs-kit.roleImage" -}}
{{- (get (first .).Values (last .)).image | default (include "ipfs-kit.image" (first .)) -}}
{{- end -}}

{{/* The roles that have a StatefulSet, with spaces between them. */}}
{{- define "ipfs-kit.roles" -}}
master worker{{ if int (.Values.gateway).replicas }} gateway{{ end }}
{{- end -}}

{{/* The installed StatefulSet as JSON; {} at the first install and in `helm template`. Takes the root and a role. */}}
{{- define "ipfs-kit.installed" -}}
{{- $name := printf "%s-%s" (include "ipfs-kit.name" (first .)) (last .) -}}
{{- lookup "apps/v1" "StatefulSet" (first .).Release.Namespace $name | toJson -}}
{{- end -}}

{{/* Takes the root and a role. */}}
{{- define "ipfs-kit.readinessPath" -}}
{{- $path := eq (last .) "gateway" | ternary "/ready" "/settled" -}}
{{- /* The installed image may lack /settled, so the probe changes only together with the image. */ -}}
{{- range include "ipfs-kit.installed" . | fromJson | dig "spec" "template" "spec" "containers" list -}}
  {{- if and (eq .name "ipfs-kit") (eq .image (include "ipfs-kit.roleImage" $)) -}}
    {{- $path = dig "readinessProbe" "httpGet" "path" $path . -}}
  {{- end -}}
{{- end -}}
{{- (get (first .).Values (last .)).readinessPath | default $path -}}
{{- end -}}

{{/* The key of a role in the cluster's Secret. A worker's secret admits gateways too. */}}
{{- define "ipfs-kit.secretKey" -}}
{{- eq . "master" | ternary "master" "worker" }}.secret
{{- end -}}

{{/* The number of the master that a recovery keeps; empty unless the step is recover or restore. */}}
{{- define "ipfs-kit.recoveredMaster" -}}
{{- $step := toString (.Values.recovery).step -}}
{{- if eq $step "recover" }}{{ toString .Values.recovery.master }}{{ else if eq $step "restore" }}0{{ end -}}
{{- end -}}

{{/* The same from the installed release while the step is stop, which does not undo a recovery. */}}
{{- define "ipfs-kit.stillRecovered" -}}
{{- if (.Values.recovery).step -}}
{{- include "ipfs-kit.installed" (list . "master") | fromJson | dig "metadata" "annotations" "ipfs-kit/recovered-master" "" -}}
{{- end -}}
{{- end -}}

{{/* The chart's own settings. Takes the root and a role. */}}
{{- define "ipfs-kit.env" -}}
{{- $root := first . -}}
{{- $role := last . -}}
{{- $own := get $root.Values $role -}}
IPFS_KIT_PATH: /data/repo
IPFS_KIT_API_ADDRESS: {{ eq $role "gateway" | ternary "127.0.0.1" "0.0.0.0" }}:5001
IPFS_KIT_MONITOR_ADDRESS: 0.0.0.0:9464
IPFS_KIT_LOGGING_FORMAT: json
IPFS_KIT_DISCOVERY_MDNS: "false"
IPFS_KIT_CLUSTER_JOIN: {{ include "ipfs-kit.name" $root }}-master.{{ $root.Release.Namespace }}.svc.{{ $root.Values.clusterDomain }}:4001
IPFS_KIT_CLUSTER_SECRET_FILE: /secrets/{{ include "ipfs-kit.secretKey" $role }}
{{- if eq $role "master" }}
IPFS_KIT_CLUSTER_EXPECT: {{ $root.Values.master.replicas | quote }}
IPFS_KIT_API_FIRST_TOKEN_FILE: /secrets/api-token
{{- else if eq $role "gateway" }}
IPFS_KIT_ROLE: gateway
IPFS_KIT_GATEWAY_SERVE: {{ (($own.settings).gateway).serve | default "cluster" }}
{{- end }}
{{- if $own.settings }}
IPFS_KIT_CONFIG: /settings/config.json
{{- end }}
{{- if $own.tlsSecret }}
{{- $server := eq $role "gateway" | ternary "GATEWAY" "API" }}
IPFS_KIT_{{ $server }}_CERTIFICATE: /tls/tls.crt
IPFS_KIT_{{ $server }}_CERTIFICATE_KEY: /tls/tls.key
{{- end }}
{{- end -}}

{{/* A size such as 20Gi in bytes, as Kubernetes stores 1024Gi as 1Ti. Empty for rarer forms. */}}
{{- define "ipfs-kit.bytes" -}}
{{- $units := dict "M" 1e6 "G" 1e9 "T" 1e12 "Mi" 1048576 "Gi" 1073741824 "Ti" 1099511627776 -}}
{{- $number := regexFind "^[0-9]+" . -}}
{{- with get $units (trimPrefix $number .) }}{{ mul $number . }}{{ end -}}
{{- end -}}
