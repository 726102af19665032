# Backs up the Helm release `kit` every night; docs/guides/backup.md has the Secret `kit-backup-access`.
# Set the two images to where you have pushed yours.
apiVersion: batch/v1
kind: CronJob
metadata:
  name: kit-backup
spec:
  schedule: "0 2 * * *"
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      # A repeated run continues the backup.
      backoffLimit: 2
      template:
        spec:
          restartPolicy: Never
          automountServiceAccountToken: false
          enableServiceLinks: false
          securityContext:
            runAsNonRoot: true
            runAsUser: 65532
            seccompProfile: {type: RuntimeDefault}
          # The prune runs only after a complete backup.
          initContainers:
            - name: backup
              image: registry.example/ipfs-kit:0.3.0
              command: [ipfs-kit, cluster, backup, --with-content, "$(DESTINATION)", --key-file, /secrets/key]
              env:
                - {name: IPFS_KIT_API_URL, value: "kit:5001"}
                - {name: IPFS_KIT_API_TOKEN_FILE, value: /secrets/api-token}
              envFrom: &access
                - secretRef: {name: kit-backup-access}
              volumeMounts: &mounts
                - {name: secrets, mountPath: /secrets, readOnly: true}
              securityContext: &security
                allowPrivilegeEscalation: false
                readOnlyRootFilesystem: true
                capabilities: {drop: [ALL]}
          containers:
            - name: prune
              image: registry.example/ipfs-kit:0.3.0
              command: [ipfs-kit, cluster, backups, prune, "$(DESTINATION)", --keep, "14", --key-file, /secrets/key]
              envFrom: *access
              volumeMounts: *mounts
              securityContext: *security
          volumes:
            - name: secrets
              projected:
                sources:
                  - secret: {name: ipfs-kit, items: [{key: api-token, path: api-token}]}
                  - secret: {name: kit-backup-key}
