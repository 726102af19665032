# Prometheus rules. Scrape each cluster as one job, with ipfs-kit in its name.
groups:
  - name: ipfs-kit
    rules:
      - alert: IpfsKitDown
        expr: up{job=~".*ipfs-kit.*"} == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} does not answer scrapes."

      - alert: IpfsKitNotReady
        expr: ipfs_kit_ready == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is not ready; 'ipfs-kit status --ready' says why."

      - alert: IpfsKitNoLeader
        expr: min by (job) (cluster_alerts{name="no-leader"}) == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "No master reaches a leader; start a majority of the masters."

      - alert: IpfsKitFrequentElections
        expr: max by (job) (changes(cluster_raft_term[15m])) > 5
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The leader keeps changing; check the masters' disks and network."

      - alert: IpfsKitMasterBehind
        expr: max by (job) (cluster_raft_lag_entries) > 1000
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "A master does not keep up with the log; see 'ipfs-kit cluster status'."

      - alert: IpfsKitPinsUnavailable
        expr: max by (job) (cluster_pins_unavailable) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "Some pins have no reachable copy; see 'ipfs-kit cluster alerts'."

      - alert: IpfsKitClusterAlert
        expr: max by (job, name) (cluster_alerts{name!~"no-leader|draining"}) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The leader reports {{ $labels.name }}; 'ipfs-kit cluster alerts' has the remedy."

      - alert: IpfsKitTaskQueueFilling
        expr: max by (job) (cluster_tasks_open / cluster_tasks_open_limit) > 0.8
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The queue of tasks is nearly full; add workers."

      - alert: IpfsKitTasksFailing
        expr: >-
          sum by (job) (rate(cluster_task_duration_seconds_count{state=~"failed|timed_out"}[10m]))
          / sum by (job) (rate(cluster_task_duration_seconds_count[10m])) > 0.1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "More than a tenth of the tasks fail or time out."

      - alert: IpfsKitRequestsFailing
        expr: >-
          rate(ipfs_kit_errors_total[5m])
          / sum without (operation, status) (rate(ipfs_kit_operations_total[5m])) > 0.1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "More than a tenth of the requests to {{ $labels.instance }} fail."

      - alert: IpfsKitDiskFilling
        expr: predict_linear(ipfs_kit_disk_free_bytes[1h], 4 * 3600) < 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "At this rate the disk of {{ $labels.instance }} is full within four hours."
