{{- /*
Runs `cluster recover` or `cluster restore` on one master's volume. No master runs meanwhile, so a repeated run loses nothing.
An init container would instead remove the other masters at every restart of its pod.
*/}}
{{- with $number := include "ipfs-kit.recoveredMaster" . }}
{{- $restores := eq $.Values.recovery.step "restore" }}
{{- $claim := printf "data-%s-master-%s" (include "ipfs-kit.name" $) $number }}
{{- if and $restores (not (lookup "v1" "PersistentVolumeClaim" $.Release.Namespace $claim)) }}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: {{ $claim }}
  labels: {{- include "ipfs-kit.labels" (list $ "master") | nindent 4 }}
  # The StatefulSet uses it afterwards.
  annotations: {helm.sh/resource-policy: keep}
spec: {{- include "ipfs-kit.claim" $.Values.master | nindent 2 }}
{{- end }}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ include "ipfs-kit.name" $ }}-recovery
  labels: {{- include "ipfs-kit.labels" (list $ "recovery") | nindent 4 }}
  # As a hook, it fails the upgrade if it fails, and `helm rollback` never repeats it.
  annotations: {helm.sh/hook: "post-install,post-upgrade"}
spec:
  backoffLimit: 0
  # Its finished pod would block the deletion of the claim.
  ttlSecondsAfterFinished: 600
  template:
    metadata:
      labels: {{- include "ipfs-kit.labels" (list $ "recovery") | nindent 8 }}
    spec:
      restartPolicy: Never
      {{- include "ipfs-kit.pod" (list $ "master") | nindent 6 }}
      containers:
        - name: ipfs-kit
          command: [ipfs-kit, cluster, {{ $restores | ternary "restore, /recovery/backup" "recover, --confirm" }}]
          {{- include "ipfs-kit.container" (list $ "master") | nindent 10 }}
          volumeMounts:
            {{- include "ipfs-kit.mounts" $.Values.master | nindent 12 }}
            {{- if $restores }}
            - {name: recovery, mountPath: /recovery, readOnly: true}
            {{- end }}
      volumes:
        {{- include "ipfs-kit.volumes" (list $ "master") | nindent 8 }}
        - name: data
          persistentVolumeClaim: {claimName: {{ $claim }}}
        {{- if $restores }}
        - {{ merge (dict "name" "recovery") ($.Values.recovery.backup | default dict) | toJson }}
        {{- end }}
{{- end }}
