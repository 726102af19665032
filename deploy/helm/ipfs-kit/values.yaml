# docs/guides/kubernetes.md has examples, and the steps for scaling, disks and recovery.
image:
  # Required: where you have pushed the image, such as registry.example/ipfs-kit.
  repository: ""
  # The chart's appVersion by default.
  tag: ""
  pullSecrets: []

# An existing Secret with master.secret, worker.secret and api-token, as deploy/secrets.sh writes them.
secretName: ipfs-kit

clusterDomain: cluster.local

# The pods' user and group, or auto where the platform assigns them. Choose it at the first install.
userId: 65532

# Whether a node drain may evict pods that are not ready. Set IfHealthyBudget if disks are lost with their nodes.
# By default AlwaysAllow; with one master IfHealthyBudget, because its eviction makes every pod unready.
unhealthyPodEvictionPolicy: ""

# The masters' API.
service:
  type: ClusterIP
  annotations: {}

master:
  # 1, 3 or 5. The chart refuses to lower it until the last masters are out of the cluster.
  replicas: 3
  storage: 20Gi
  storageClass: ""
  resources:
    requests: {cpu: 250m, memory: 512Mi}

  # Workers and gateways take the following values too.

  # /settled by default, which holds a rollout until the copies of pins are back. /ready does not.
  readinessPath: ""
  # The settings file, such as {storage: {gc: true}}. Variables override it, also the chart's own.
  settings: {}
  # Settings by their variables, such as IPFS_KIT_LOG: debug.
  env: {}
  # Variables from Secrets or ConfigMaps, such as S3 credentials: [{secretRef: {name: s3}}].
  envFrom: []
  # An existing Secret with tls.crt and tls.key, for the API; on gateways, for the gateway.
  tlsSecret: ""
  # Further volumes and their mounts, as in a pod.
  volumes: []
  volumeMounts: []
  # An existing service account.
  serviceAccountName: ""
  podAnnotations: {}
  nodeSelector: {}
  tolerations: []

worker:
  # Before you lower it, `cluster drain` the last workers; afterwards, `cluster rm` them.
  replicas: 2
  # An image that can run programs or your handlers, with its tag, such as registry.example/ipfs-kit-worker:0.3.0.
  image: ""
  # With {tasks: {program_authors: [any]}}, workers run the programs that jobs send.
  settings: {}
  storage: 100Gi
  storageClass: ""
  resources:
    requests: {cpu: 500m, memory: 1Gi}
    limits: {memory: 2Gi}
  env: {}
  nodeSelector: {}
  tolerations: []

# Members that serve the cluster's pins over HTTP, for a token or a link unless the cluster is public. They hold no copies.
gateway:
  replicas: 0
  # For the blocks that they have fetched.
  storage: 10Gi
  storageClass: ""
  resources:
    requests: {cpu: 250m, memory: 512Mi}
  service:
    type: ClusterIP
    annotations: {}

# After the loss of most or all masters. No master runs while a step is set.
recovery:
  # First stop, then recover or restore.
  step: ""
  # For recover: the number of the master whose disk has survived.
  master: ""
  # For restore: a volume with the file `backup`, such as {secret: {secretName: kit-backup}}.
  backup: {}
