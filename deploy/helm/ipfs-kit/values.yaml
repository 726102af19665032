image:
  # Required: where you have pushed the image, such as registry.example/ipfs-kit.
  repository: ""
  # The chart's appVersion by default.
  tag: ""
  pullSecrets: []

# An existing Secret with master.secret, worker.secret and api-token, as deploy/secrets.sh writes them.
secretName: ipfs-kit

clusterDomain: cluster.local

# The masters' API.
service:
  type: ClusterIP
  annotations: {}

master:
  # 1, 3 or 5. Before you lower it, take the last masters out with `cluster remove`.
  replicas: 3
  storage: 20Gi
  storageClass: ""
  resources:
    requests: {cpu: 250m, memory: 512Mi}
  # Settings by their variables, such as IPFS_KIT_LOGGING_LEVEL: debug.
  env: {}
  nodeSelector: {}
  tolerations: []

worker:
  # Before you lower it, move the copies of the last workers with `cluster drain`.
  replicas: 2
  # An image with your handlers, in place of the one above.
  image: ""
  storage: 100Gi
  storageClass: ""
  resources:
    requests: {cpu: 500m, memory: 1Gi}
    limits: {memory: 2Gi}
  env: {}
  nodeSelector: {}
  tolerations: []
