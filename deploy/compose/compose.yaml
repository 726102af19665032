# Three masters, two workers and Prometheus. In this folder:
#   ../secrets.sh secrets && docker compose up --wait
# Its variables come from the file .env there; docs/guides/deployment.md has them.
name: ipfs-kit

x-member: &member
  image: ${IPFS_KIT_IMAGE:-ipfs-kit}
  # Without a registry in its name, a pull would fetch another publisher's image.
  pull_policy: never
  restart: unless-stopped
  init: true
  read_only: true
  tmpfs: [/tmp]
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  stop_grace_period: 45s
  healthcheck:
    test: [CMD, ipfs-kit, status, --ready]
    interval: 5s
    timeout: 5s
    start_period: 1m

x-settings: &settings
  IPFS_KIT_CLUSTER_JOIN: master1:4001,master2:4001,master3:4001
  IPFS_KIT_DISCOVERY_MDNS: "false"

x-master: &master
  <<: *member
  command: [master]
  environment: &master-settings
    <<: *settings
    IPFS_KIT_CLUSTER_EXPECT: "3"
    IPFS_KIT_CLUSTER_PRIVATE: ${IPFS_KIT_CLUSTER_PRIVATE:-}
    IPFS_KIT_CLUSTER_SECRET_FILE: /run/secrets/master
    IPFS_KIT_API_FIRST_TOKEN_FILE: /run/secrets/api-token
  secrets: [master, api-token]

x-worker: &worker
  <<: *member
  image: ${IPFS_KIT_WORKER_IMAGE:-${IPFS_KIT_IMAGE:-ipfs-kit}}
  command: [worker]
  environment: &worker-settings
    <<: *settings
    IPFS_KIT_CLUSTER_SECRET_FILE: /run/secrets/worker
    IPFS_KIT_TASKS_PROGRAM_AUTHORS: ${IPFS_KIT_TASKS_PROGRAM_AUTHORS:-}
  secrets: [worker]
  # Prometheus finds all workers by this name.
  networks:
    default: {aliases: [worker]}

# With its IPFS_KIT_NODE_NAME, a member that has a new volume replaces its old entry in the cluster.
services:
  master1:
    <<: *master
    hostname: master1
    environment: {<<: *master-settings, IPFS_KIT_NODE_NAME: master1}
    volumes: ["master1:/data"]
    ports: ["127.0.0.1:5001:5001"]

  master2:
    <<: *master
    hostname: master2
    environment: {<<: *master-settings, IPFS_KIT_NODE_NAME: master2}
    volumes: ["master2:/data"]
    ports: ["127.0.0.1:5002:5001"]

  master3:
    <<: *master
    hostname: master3
    environment: {<<: *master-settings, IPFS_KIT_NODE_NAME: master3}
    volumes: ["master3:/data"]
    ports: ["127.0.0.1:5003:5001"]

  # Each worker is a service: replicas can only have anonymous volumes, which `down` detaches.
  worker1:
    <<: *worker
    hostname: worker1
    environment: {<<: *worker-settings, IPFS_KIT_NODE_NAME: worker1}
    volumes: ["worker1:/data"]

  worker2:
    <<: *worker
    hostname: worker2
    environment: {<<: *worker-settings, IPFS_KIT_NODE_NAME: worker2}
    volumes: ["worker2:/data"]

  prometheus:
    image: prom/prometheus:v3.5.0
    restart: unless-stopped
    command: [--config.file=/etc/prometheus/prometheus.yml, --storage.tsdb.path=/prometheus]
    volumes:
      - ./prometheus.yml:/etc/prometheus/prometheus.yml:ro
      - ../monitoring/alerts.yml:/etc/prometheus/alerts.yml:ro
      - prometheus:/prometheus
    ports: ["127.0.0.1:9090:9090"]

secrets:
  master: {file: secrets/master.secret}
  worker: {file: secrets/worker.secret}
  api-token: {file: secrets/api-token}

volumes:
  master1:
  master2:
  master3:
  worker1:
  worker2:
  prometheus:
