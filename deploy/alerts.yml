# Rules for Prometheus. They expect a job "dht" that scrapes /metrics of all nodes:
#
#   scrape_configs:
#     - job_name: dht
#       authorization: {credentials_file: /etc/prometheus/dht-token}  # dht token prometheus metrics
#       static_configs: [{targets: ["10.0.0.1:9876", "10.0.0.2:9876", "10.0.0.3:9876"]}]
#
# "dht status" gives details on each alert, and docs/operations/troubleshooting.md says what to do.
#
# A node that is partitioned from the others reports them as down. So rules about the whole cluster use only the
# metrics of nodes that are ready.
groups:
  - name: dht
    rules:
      - alert: DHTDown
        # A node that does not answer counts as not ready. If Prometheus knows no node at all, "up" is absent.
        expr: max by (job) (dht_ready or up{job="dht"} * 0) == 0 or absent(up{job="dht"})
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "No node is ready for clients. Start the nodes that are down. 'dht status' says why the running nodes are not ready."
      - alert: DHTKeysUnavailable
        expr: max by (job) (dht_partitions_unserved and dht_ready == 1) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Some keys are unavailable: {{ $value }} partitions wait for nodes that are down. Start these nodes."
      - alert: DHTWritesRefused
        expr: max by (job) (dht_partitions_unwritable and dht_ready == 1) > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "Some keys cannot be written: {{ $value }} partitions have too few in-sync replicas. Start the nodes that are down."
      - alert: DHTRequestsFail
        # With little traffic, one failure can exceed 1%, so also require more than five failures.
        expr: |
          sum by (job) (rate(dht_operations_total{result="failed"}[5m])) / sum by (job) (rate(dht_operations_total[5m])) > 0.01
            and sum by (job) (increase(dht_operations_total{result="failed"}[10m])) > 5
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value | humanizePercentage }} of all operations fail. 'dht status' says why."
      - alert: DHTNodeFull
        expr: dht_disk_read_only == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} is out of space and refuses new values. Add space, or delete keys."
      - alert: DHTRequestsSlow
        expr: |
          1 - sum by (job, kind) (rate(dht_operation_seconds_bucket{kind!="list", le="0.5"}[10m]))
            / sum by (job, kind) (rate(dht_operation_seconds_count[10m])) > 0.1
            and sum by (job, kind) (increase(dht_operation_seconds_count[10m])) > 10
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value | humanizePercentage }} of all {{ $labels.kind }}s take longer than half a second. 'dht top' shows what they are waiting for."
      - alert: DHTNodeSlow
        expr: dht_slow == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is slow because of its {{ $labels.why }}. The other nodes bypass it where possible, but do not rebuild its replicas while it runs. 'dht status' says what to check, and whether to stop the node."
      - alert: DHTNodeDown
        expr: up{job="dht"} == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is down. Restart it with its data directory. If it is lost, run dht forget NAME, and keep its disk until dht status says healthy."
      - alert: DHTCopiesMissing
        # Do not alert while the number is falling, which means that replicas are being created.
        expr: |
          max by (job) (dht_partitions_lacking_copies and delta(dht_partitions_lacking_copies[15m]) >= 0 and dht_ready == 1) > 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} partitions have been under-replicated for half an hour. Another node failure may lose data."
      - alert: DHTRepairWaitsForRoom
        expr: max by (job) (dht_partitions_without_room and dht_ready == 1) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} partitions cannot get a new replica, because no eligible node has free space beyond its repair reserve. Add a node, free space or delete keys."
      - alert: DHTLossWouldNotFit
        # Only the Raft leader reports this metric. last_over_time covers the gap during an election.
        expr: max by (job, lost) (last_over_time(dht_repair_shortfall_bytes[5m])) > 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "If a {{ $labels.lost }} is lost, the remaining nodes will need {{ $value | humanize1024 }}B more space to rebuild its replicas. Add a node, free space or delete keys."
      - alert: DHTNodeNotReady
        # A node that has just joined, or was away for long, is not ready until all its replicas are in sync.
        expr: dht_ready == 0 unless delta(dht_copies_to_get[15m]) < 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is running, but is not ready. Its /readyz says why."
      - alert: DHTDiskFillsUp
        # Six hours show the trend, and the last hour shows that it continues. A node that receives replicas is
        # excluded, because that growth is temporary.
        expr: |
          predict_linear(dht_disk_free_bytes[6h], 24 * 3600) < dht_disk_reserve_bytes
            and predict_linear(dht_disk_free_bytes[1h], 24 * 3600) < dht_disk_reserve_bytes
            unless max_over_time(dht_copies_to_get[1h]) > 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} will run out of space within a day at the current rate. 'dht du' shows what fills it."
      - alert: DHTBackupOverdue
        expr: max by (job) (dht_backup_overdue and dht_ready == 1) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The next restore point is overdue. 'dht status' names the repository, and the log of 'dht backup' says why. If you stopped or moved that backup on purpose, run 'dht status --clear-backup REPOSITORY'."
      - alert: DHTDiskDamages
        expr: increase(dht_copies_found_damaged_total[1d]) > 0 or dht_damage_irreparable == 1
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} found corrupt data. Check its disk. Check 'dht status' before you restart the node, because a node that cannot repair the corruption may not start again. Keep its data until the cluster is healthy."
      - alert: DHTReplicasDiffer
        expr: dht_differing_keys > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} found keys whose replicas differ, and its log names them. Do not restart or replace a node yet, because that can spread wrong values. Follow docs/operations/recovery.md#replicas-differ"
      - alert: DHTMapsDiverged
        expr: dht_maps_diverged == 1
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} found that partition maps have diverged (split brain). Keep all data directories, because a fenced node may have the only copy of some writes. Follow docs/operations/recovery.md#partition-maps-diverged"
      - alert: DHTCertificateEnds
        expr: dht_certificate_days_left < 14
        labels: {severity: warning}
        annotations:
          summary: "A certificate or CA ({{ $labels.for }}) on {{ $labels.instance }} expires in {{ $value | humanize }} days."
      - alert: DHTFileUnusable
        expr: dht_file_unusable == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot use all or part of its {{ $labels.file }} file. 'dht status' names the file and line, and the node's log says why."
      - alert: DHTSettingsDiffer
        # Nodes differ during every rolling change, so wait an hour. last_over_time covers a change of the Raft leader.
        expr: max by (job, setting) (last_over_time(dht_setting_differs[5m])) == 1
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "The setting '{{ $labels.setting }}' has differed between nodes for an hour, which can make requests fail after a failover. 'dht status' names the nodes. See docs/operations/monitoring.md#settings-that-differ"
      - alert: DHTLimitReached
        # One burst stays in the rate for five minutes, so it does not alert.
        expr: rate(dht_limit_rejected_total[5m]) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} keeps turning clients away at its limit on {{ $labels.limit }}. See docs/operations/troubleshooting.md#a-limit-is-reached"
      - alert: DHTLogLosesLines
        expr: increase(dht_log_lines_dropped_total[1h]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has dropped log lines, because its output was not read in time. Check the log collector."
