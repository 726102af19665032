{{- range $role := include "ipfs-kit.roles" . | splitList " " }}
{{- $own := get $.Values $role }}
{{- $labels := include "ipfs-kit.labels" (list $ $role) }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ include "ipfs-kit.name" $ }}-{{ $role }}
  labels: {{- $labels | nindent 4 }}
  {{- if eq $role "master" }}
  # For the checks of the next upgrade.
  annotations:
    ipfs-kit/masters: {{ quote $own.replicas }}
    ipfs-kit/recovered-master: {{ include "ipfs-kit.recoveredMaster" $ | default (include "ipfs-kit.stillRecovered" $) | quote }}
  {{- end }}
spec:
  serviceName: {{ include "ipfs-kit.name" $ }}-{{ $role }}
  replicas: {{ if and (eq $role "master") ($.Values.recovery).step }}0{{ else }}{{ $own.replicas }}{{ end }}
  # No master is ready before the others run. Upgrades still replace one pod at a time.
  podManagementPolicy: Parallel
  # Without a partition, the controller can recreate a pod of the old revision endlessly after a scale-down.
  updateStrategy: {type: RollingUpdate, rollingUpdate: {partition: 0}}
  minReadySeconds: 5
  selector:
    matchLabels: {{- $labels | nindent 6 }}
  template:
    metadata:
      labels: {{- $labels | nindent 8 }}
      annotations:
        {{- $annotations := dict "prometheus.io/scrape" "true" "prometheus.io/port" "9464" }}
        {{- range $name, $value := mergeOverwrite $annotations ($own.podAnnotations | default dict) }}
        {{ quote $name }}: {{ include "ipfs-kit.string" $value }}
        {{- end }}
        {{- with $own.settings }}
        # A daemon reads its settings at the start, so a change has to replace the pods.
        checksum/settings: {{ toJson . | sha256sum | quote }}
        {{- end }}
    spec:
      {{- include "ipfs-kit.pod" (list $ $role) | nindent 6 }}
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: {{- $labels | nindent 20 }}
      containers:
        - name: ipfs-kit
          command: [ipfs-kit, {{ eq $role "gateway" | ternary "daemon" $role }}]
          {{- include "ipfs-kit.container" (list $ $role) | nindent 10 }}
          volumeMounts: {{- include "ipfs-kit.mounts" $own | nindent 12 }}
          ports:
            - {name: swarm, containerPort: 4001}
            - {name: quic, containerPort: 4001, protocol: UDP}
            {{- if eq $role "gateway" }}
            - {name: gateway, containerPort: 8080}
            {{- else }}
            - {name: api, containerPort: 5001}
            {{- end }}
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
            httpGet: {path: {{ include "ipfs-kit.readinessPath" (list $ $role) }}, port: monitor}
            periodSeconds: 5
            timeoutSeconds: 5
          {{- if ne $role "worker" }}
          lifecycle:
            # The service sends requests until every node has heard that the pod ends.
            preStop:
              sleep: {seconds: 5}
          {{- end }}
      volumes: {{- include "ipfs-kit.volumes" (list $ $role) | nindent 8 }}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec: {{- include "ipfs-kit.claim" $own | nindent 8 }}
{{- end }}
