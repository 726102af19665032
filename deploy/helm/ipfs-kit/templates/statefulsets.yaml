{{- if not (has (int .Values.master.replicas) (list 1 3 5)) }}
{{- fail "master.replicas is 1, 3 or 5" }}
{{- end }}
{{- range $role := list "master" "worker" }}
{{- $own := get $.Values $role }}
{{- $labels := include "ipfs-kit.labels" (list $ $role) }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ include "ipfs-kit.name" $ }}-{{ $role }}
  labels: {{- $labels | nindent 4 }}
spec:
  serviceName: {{ include "ipfs-kit.name" $ }}-{{ $role }}
  replicas: {{ $own.replicas }}
  # No master is ready before the others run. Upgrades still replace one pod at a time.
  podManagementPolicy: Parallel
  updateStrategy: {type: RollingUpdate}
  minReadySeconds: 5
  selector:
    matchLabels: {{- $labels | nindent 6 }}
  template:
    metadata:
      labels: {{- $labels | nindent 8 }}
      annotations:
        prometheus.io/scrape: "true"
        prometheus.io/port: "9464"
    spec:
      automountServiceAccountToken: false
      # The variables of a service named ipfs-kit would be read as settings.
      enableServiceLinks: false
      # The pod's first process then reaps the orphans of handlers.
      shareProcessNamespace: true
      terminationGracePeriodSeconds: 45
      imagePullSecrets: {{ toJson $.Values.image.pullSecrets }}
      nodeSelector: {{ toJson $own.nodeSelector }}
      tolerations: {{ toJson $own.tolerations }}
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: {{- $labels | nindent 20 }}
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        # Otherwise every start opens the repo's keys to the group.
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: ipfs-kit
          image: {{ $own.image | default (include "ipfs-kit.image" $) | quote }}
          command: [ipfs-kit, {{ $role }}]
          env:
            {{- range $name, $value := mergeOverwrite (include "ipfs-kit.env" (list $ $role) | fromYaml) $own.env }}
            - name: {{ $name }}
              value: {{ kindIs "string" $value | ternary $value (toJson $value) | quote }}
            {{- end }}
          ports:
            - {name: swarm, containerPort: 4001}
            - {name: quic, containerPort: 4001, protocol: UDP}
            - {name: api, containerPort: 5001}
            - {name: monitor, containerPort: 9464}
          startupProbe:
            httpGet: {path: /health, port: monitor}
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 300
          livenessProbe:
            httpGet: {path: /health, port: monitor}
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /ready, port: monitor}
            periodSeconds: 5
            timeoutSeconds: 5
          {{- if eq $role "master" }}
          lifecycle:
            # The service sends requests until every node has heard that the pod ends.
            preStop:
              sleep: {seconds: 5}
          {{- end }}
          resources: {{ toJson $own.resources }}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: tmp, mountPath: /tmp}
            - {name: secrets, mountPath: /secrets, readOnly: true}
      volumes:
        - name: tmp
          emptyDir: {}
        - name: secrets
          secret:
            secretName: {{ $.Values.secretName | quote }}
            items:
              - {key: {{ $role }}.secret, path: {{ $role }}.secret}
              {{- if eq $role "master" }}
              - {key: api-token, path: api-token}
              {{- end }}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        {{- with $own.storageClass }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests: {storage: {{ quote $own.storage }}}
{{- end }}
