# promtool test rules alerts_test.yml
# Each alert is silent through half an hour of harmless values, and fires in the second half.
rule_files: [alerts.yml]

tests:
  - interval: 1m
    input_series:
      - series: up{job="ipfs-kit", instance="a"}
        values: 1x30 0x30
    alert_rule_test:
      - {alertname: IpfsKitDown, eval_time: 30m}
      - alertname: IpfsKitDown
        eval_time: 60m
        exp_alerts:
          - exp_labels: {severity: critical, job: ipfs-kit, instance: a}
            exp_annotations: {summary: "a does not answer scrapes."}

  - interval: 1m
    input_series:
      - series: ipfs_kit_ready{job="ipfs-kit", instance="a"}
        values: 1x28 0 0 0x30
    alert_rule_test:
      - {alertname: IpfsKitNotReady, eval_time: 30m}
      - alertname: IpfsKitNotReady
        eval_time: 60m
        exp_alerts:
          - exp_labels: {severity: warning, job: ipfs-kit, instance: a}
            exp_annotations: {summary: "a is not ready; 'ipfs-kit status --ready' says why."}

  - interval: 1m
    input_series:
      - series: cluster_alerts{job="ipfs-kit", instance="a", name="no-leader"}
        values: 1x61
      - series: cluster_alerts{job="ipfs-kit", instance="b", name="no-leader"}
        values: 0x30 1x30
    alert_rule_test:
      - {alertname: IpfsKitNoLeader, eval_time: 30m}
      - alertname: IpfsKitNoLeader
        eval_time: 60m
        exp_alerts:
          - exp_labels: {severity: critical, job: ipfs-kit}
            exp_annotations: {summary: "No master reaches a leader; start a majority of the masters."}

  - interval: 1m
    input_series:
      - series: cluster_raft_term{job="ipfs-kit", instance="a"}
        values: 1x20 2 3 4x7 5+1x30
    alert_rule_test:
      - {alertname: IpfsKitFrequentElections, eval_time: 30m}
      - alertname: IpfsKitFrequentElections
        eval_time: 60m
        exp_alerts:
          - exp_labels: {severity: warning, job: ipfs-kit}
            exp_annotations: {summary: "The leader keeps changing; check the masters' disks and network."}

  - interval: 1m
    input_series:
      - series: cluster_raft_lag_entries{job="ipfs-kit", instance="a"}
        values: 20x30 5000x30
    alert_rule_test:
      - {alertname: IpfsKitMasterBehind, eval_time: 30m}
      - alertname: IpfsKitMasterBehind
        eval_time: 60m
        exp_alerts:
          - exp_labels: {severity: warning, job: ipfs-kit}
            exp_annotations: {summary: "A master does not keep up with the log; see 'ipfs-kit cluster status'."}

  - interval: 1m
    input_series:
      - series: cluster_pins_unavailable{job="ipfs-kit", instance="a"}
        values: 0x30 3x30
    alert_rule_test:
      - {alertname: IpfsKitPinsUnavailable, eval_time: 30m}
      - alertname: IpfsKitPinsUnavailable
        eval_time: 60m
        exp_alerts:
          - exp_labels: {severity: critical, job: ipfs-kit}
            exp_annotations: {summary: "Some pins have no reachable copy; see 'ipfs-kit cluster alerts'."}

  - interval: 1m
    input_series:
      - series: cluster_alerts{job="ipfs-kit", instance="a", name="member-lost"}
        values: 0x30 1x30
      - series: cluster_alerts{job="ipfs-kit", instance="a", name="draining"}
        values: 1x61
    alert_rule_test:
      - {alertname: IpfsKitClusterAlert, eval_time: 30m}
      - alertname: IpfsKitClusterAlert
        eval_time: 60m
        exp_alerts:
          - exp_labels: {severity: warning, job: ipfs-kit, name: member-lost}
            exp_annotations: {summary: "The leader reports member-lost; 'ipfs-kit cluster alerts' has the remedy."}

  - interval: 1m
    input_series:
      - series: cluster_tasks_open{job="ipfs-kit", instance="a"}
        values: 500x30 90000x30
      - series: cluster_tasks_open_limit{job="ipfs-kit", instance="a"}
        values: 100000x61
    alert_rule_test:
      - {alertname: IpfsKitTaskQueueFilling, eval_time: 30m}
      - alertname: IpfsKitTaskQueueFilling
        eval_time: 60m
        exp_alerts:
          - exp_labels: {severity: warning, job: ipfs-kit}
            exp_annotations: {summary: "The queue of tasks is nearly full; add workers."}

  - interval: 1m
    input_series:
      - series: cluster_task_duration_seconds_count{job="ipfs-kit", instance="a", state="completed"}
        values: 0+100x61
      - series: cluster_task_duration_seconds_count{job="ipfs-kit", instance="a", state="failed"}
        values: 0+1x30 80+50x30
    alert_rule_test:
      - {alertname: IpfsKitTasksFailing, eval_time: 30m}
      - alertname: IpfsKitTasksFailing
        eval_time: 60m
        exp_alerts:
          - exp_labels: {severity: warning, job: ipfs-kit}
            exp_annotations: {summary: "More than a tenth of the tasks fail or time out."}

  - interval: 1m
    input_series:
      - series: ipfs_kit_operations_total{job="ipfs-kit", instance="a", operation="gateway", status="200"}
        values: 0+100x61
      - series: ipfs_kit_errors_total{job="ipfs-kit", instance="a"}
        values: 0+1x30 80+50x30
    alert_rule_test:
      - {alertname: IpfsKitRequestsFailing, eval_time: 30m}
      - alertname: IpfsKitRequestsFailing
        eval_time: 60m
        exp_alerts:
          - exp_labels: {severity: warning, job: ipfs-kit, instance: a}
            exp_annotations: {summary: "More than a tenth of the requests to a fail."}

  - interval: 1m
    input_series:
      - series: ipfs_kit_disk_free_bytes{job="ipfs-kit", instance="a"}
        values: 1000x30 970-30x30
    alert_rule_test:
      - {alertname: IpfsKitDiskFilling, eval_time: 30m}
      - alertname: IpfsKitDiskFilling
        eval_time: 60m
        exp_alerts:
          - exp_labels: {severity: warning, job: ipfs-kit, instance: a}
            exp_annotations: {summary: "At this rate the disk of a is full within four hours."}
