{{/* The parts that the members' pods and the recovery Job share. */}}

{{/* Any value as a quoted string. `quote` alone would write a million as 1e+06. */}}
{{- define "ipfs-kit.string" -}}
{{- kindIs "string" . | ternary . (toJson .) | quote -}}
{{- end -}}

{{- define "ipfs-kit.userId" -}}
{{- hasKey .Values "userId" | ternary .Values.userId 65532 | toJson | trimAll "\"" -}}
{{- end -}}

{{/* Takes the root and a role. */}}
{{- define "ipfs-kit.pod" -}}
{{- $root := first . -}}
{{- $own := get $root.Values (last .) -}}
{{- $user := include "ipfs-kit.userId" $root -}}
automountServiceAccountToken: false
{{- with $own.serviceAccountName }}
serviceAccountName: {{ quote . }}
{{- end }}
# The variables of a service named ipfs-kit would be read as settings.
enableServiceLinks: false
# The pod's first process then reaps the orphans of handlers.
shareProcessNamespace: true
terminationGracePeriodSeconds: 45
imagePullSecrets: {{ toJson $root.Values.image.pullSecrets }}
nodeSelector: {{ $own.nodeSelector | default dict | toJson }}
tolerations: {{ $own.tolerations | default list | toJson }}
securityContext:
  runAsNonRoot: true
  {{- if ne $user "auto" }}
  runAsUser: {{ $user }}
  runAsGroup: {{ $user }}
  fsGroup: {{ $user }}
  {{- end }}
  # Otherwise every start opens the repo's keys to the group.
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
{{- end -}}

{{/* Takes the root and a role. */}}
{{- define "ipfs-kit.container" -}}
{{- $own := get (first .).Values (last .) -}}
image: {{ include "ipfs-kit.roleImage" . | quote }}
env:
  {{- if not ($own.env).IPFS_KIT_NODE_NAME }}
  # With this setting, a pod that has a new disk replaces its old entry in the cluster. A host name would not do.
  - name: IPFS_KIT_NODE_NAME
    valueFrom: {fieldRef: {fieldPath: metadata.name}}
  {{- end }}
  {{- range $name, $value := mergeOverwrite (include "ipfs-kit.env" . | fromYaml) ($own.env | default dict) }}
  - name: {{ $name }}
    value: {{ include "ipfs-kit.string" $value }}
  {{- end }}
{{- with $own.envFrom }}
envFrom: {{ toJson . }}
{{- end }}
resources: {{ $own.resources | default dict | toJson }}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
{{- end -}}

{{/* Takes the values of a role. */}}
{{- define "ipfs-kit.mounts" -}}
- {name: data, mountPath: /data}
- {name: tmp, mountPath: /tmp}
- {name: secrets, mountPath: /secrets, readOnly: true}
{{- if .settings }}
- {name: settings, mountPath: /settings, readOnly: true}
{{- end }}
{{- if .tlsSecret }}
- {name: tls, mountPath: /tls, readOnly: true}
{{- end }}
{{- range .volumeMounts }}
- {{ toJson . }}
{{- end }}
{{- end -}}

{{/* All volumes but `data`. Takes the root and a role. */}}
{{- define "ipfs-kit.volumes" -}}
{{- $root := first . -}}
{{- $role := last . -}}
{{- $own := get $root.Values $role -}}
{{- $key := include "ipfs-kit.secretKey" $role -}}
- name: tmp
  emptyDir: {}
- name: secrets
  secret:
    secretName: {{ $root.Values.secretName | quote }}
    items:
      - {key: {{ $key }}, path: {{ $key }}}
      {{- if eq $role "master" }}
      - {key: api-token, path: api-token}
      {{- end }}
{{- if $own.settings }}
- name: settings
  configMap: {name: {{ include "ipfs-kit.name" $root }}-{{ $role }}}
{{- end }}
{{- with $own.tlsSecret }}
- name: tls
  secret: {secretName: {{ quote . }}}
{{- end }}
{{- range $own.volumes }}
- {{ toJson . }}
{{- end }}
{{- end -}}

{{/* The claim of the volume `data`. Takes the values of a role. */}}
{{- define "ipfs-kit.claim" -}}
accessModes: [ReadWriteOnce]
{{- with .storageClass }}
storageClassName: {{ quote . }}
{{- end }}
resources:
  requests: {storage: {{ .storage | default "10Gi" | quote }}}
{{- end -}}
