{{- /* Renders nothing. Refuses bad values, and upgrades that would harm the installed cluster. */}}
{{- $name := include "ipfs-kit.name" . }}
{{- $namespace := .Release.Namespace }}
{{- $masters := int .Values.master.replicas }}
{{- $step := (.Values.recovery).step | default "" | toString }}
{{- $kept := include "ipfs-kit.recoveredMaster" . }}
{{- $installed := include "ipfs-kit.installed" (list . "master") | fromJson }}
{{- $recovered := dig "metadata" "annotations" "ipfs-kit/recovered-master" "" $installed }}

{{- if not (has $masters (list 1 3 5)) }}
  {{- fail "master.replicas is 1, 3 or 5" }}
{{- end }}
{{- if not (include "ipfs-kit.userId" . | regexMatch "^(auto|[1-9][0-9]*)$") }}
  {{- fail "userId is a number above 0, or auto" }}
{{- end }}
{{- if not (has (.Values.unhealthyPodEvictionPolicy | default "") (list "" "AlwaysAllow" "IfHealthyBudget")) }}
  {{- fail "unhealthyPodEvictionPolicy is AlwaysAllow or IfHealthyBudget" }}
{{- end }}
{{- /* A pod's revision label has 63 characters at most. */}}
{{- if and (int (.Values.gateway).replicas) (gt (len $name) 44) }}
  {{- fail "with gateways, the release's name has at most 44 characters" }}
{{- end }}

{{- range $role := include "ipfs-kit.roles" . | splitList " " }}
  {{- $own := get $.Values $role }}
  {{- /* A misspelt tlsSecret would leave the API without TLS. */}}
  {{- range $key, $_ := omit $own "replicas" "image" "storage" "storageClass" "resources" "service" "readinessPath" "settings"
    "env" "envFrom" "tlsSecret" "volumes" "volumeMounts" "serviceAccountName" "podAnnotations" "nodeSelector" "tolerations" }}
    {{- fail (printf "%s.%s is not a value of this chart; see its values.yaml" $role $key) }}
  {{- end }}
  {{- if not (has ($own.readinessPath | default "") (list "" "/settled" "/ready")) }}
    {{- fail (printf "%s.readinessPath is /settled or /ready" $role) }}
  {{- end }}
  {{- if and $own.settings (not (kindIs "map" $own.settings)) }}
    {{- fail (printf "%s.settings is a map, such as {storage: {gc: true}}" $role) }}
  {{- end }}

  {{- /* Kubernetes would refuse another size too, but halfway through the upgrade and without a remedy. */}}
  {{- range include "ipfs-kit.installed" (list $ $role) | fromJson | dig "spec" "volumeClaimTemplates" list }}
    {{- $before := include "ipfs-kit.bytes" .spec.resources.requests.storage }}
    {{- $after := include "ipfs-kit.bytes" (toString $own.storage) }}
    {{- if and $before $after (ne $before $after) }}
      {{- fail (cat (printf "%s.storage is %s in the installed StatefulSet, where it cannot change." $role .spec.resources.requests.storage)
        "Resize the volume claims, run" (printf "'kubectl -n %s delete statefulset %s-%s --cascade=orphan'," $namespace $name $role)
        "and upgrade again") }}
    {{- end }}
  {{- end }}
{{- end }}

{{- if not (has $step (list "" "stop" "recover" "restore")) }}
  {{- fail "recovery.step is stop, recover, restore or empty" }}
{{- end }}
{{- if and (eq $step "restore") (not (and .Values.recovery.backup (kindIs "map" .Values.recovery.backup))) }}
  {{- fail "set recovery.backup to a volume with the file 'backup', such as {secret: {secretName: kit-backup}}" }}
{{- end }}
{{- if and (eq $step "recover") (not (has $kept (until $masters | toStrings))) }}
  {{- fail (printf "set recovery.master to the number of the master whose disk has survived, from 0 to %d" (sub $masters 1)) }}
{{- end }}
{{- if and $kept (or ($installed.spec).replicas ($installed.status).replicas) }}
  {{- fail "masters still run: upgrade with recovery.step=stop first, and wait until their pods are gone" }}
{{- end }}

{{- /* After a recovery, the other masters' disks could continue as the old cluster beside the new one. */}}
{{- if and $recovered (not $step) }}
  {{- if ge (int $recovered) $masters }}
    {{- fail (printf "master.replicas has to include the recovered master, %s-master-%s" $name $recovered) }}
  {{- end }}
  {{- $stale := list }}
  {{- range $number := without (until 5) (int $recovered) }}
    {{- with lookup "v1" "PersistentVolumeClaim" $namespace (printf "data-%s-master-%d" $name $number) }}
      {{- $stale = append $stale .metadata.name }}
    {{- end }}
  {{- end }}
  {{- if $stale }}
    {{- fail (cat "the other masters have to start with empty disks. If the recovery has succeeded, run"
      (printf "'kubectl -n %s delete pvc %s';" $namespace (join " " $stale))
      "if it has failed, repeat it, or 'helm rollback' to a revision before it") }}
  {{- end }}
{{- end }}

{{- /* The confirmation is on the pod, not in a value, so that it cannot outlast this one change. */}}
{{- if not $recovered }}
  {{- $before := dig "metadata" "annotations" "ipfs-kit/masters" ($installed.spec).replicas $installed | int }}
  {{- range $number := untilStep $masters $before 1 }}
    {{- $pod := printf "%s-master-%d" $name $number }}
    {{- if ne (lookup "v1" "Pod" $namespace $pod | dig "metadata" "annotations" "ipfs-kit/removed" "") "true" }}
      {{- fail (cat (printf "lowering master.replicas from %d to %d can lose the quorum." $before $masters)
        (printf "Run 'ipfs-kit cluster rm %s' first, and confirm that with" $pod)
        (printf "'kubectl -n %s annotate pod %s ipfs-kit/removed=true'" $namespace $pod)) }}
    {{- end }}
  {{- end }}
{{- end }}
