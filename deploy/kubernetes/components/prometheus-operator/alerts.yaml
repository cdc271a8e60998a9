# Generated from deploy/prometheus/alerts.yml by `make generate NAME=alerts`.
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: millstream
spec:
  groups:
    - name: millstream
      rules:
        - alert: MillstreamPartitionsWithoutLeader
          expr: max by (cluster, millstream_cluster) (millstream_leaderless_partitions) > 0
          for: 1m
          labels: {severity: critical}
          annotations:
            summary: "{{ $value }} partitions have no leader, and can be neither written nor read."
            action: "Start the brokers that are down. `millstream cluster health` names the partitions."
        - alert: MillstreamPartitionsUnderMinInSync
          expr: max by (cluster, millstream_cluster) (millstream_under_min_isr_partitions) > 0
          for: 1m
          labels: {severity: critical}
          annotations:
            summary: "{{ $value }} partitions have fewer in-sync replicas than min.insync.replicas: writes with acks=all are rejected."
            action: "Start the brokers that are down, or check their disks and logs."
        - alert: MillstreamReplicaLag
          expr: max by (cluster, millstream_cluster) (millstream_under_replicated_partitions) > 0
          for: 10m
          labels: {severity: warning}
          annotations:
            summary: "{{ $value }} partitions have replicas that are down or lag behind their leader."
            action: "Find the replicas with `millstream topic describe` or the dashboard panel \"ISR lag in seconds\"."
        - alert: MillstreamLowRedundancy
          expr: max by (cluster, millstream_cluster) (millstream_low_replication_partitions + millstream_rack_imbalance_partitions) > 0
          for: 1h
          labels: {severity: warning}
          annotations:
            summary: "Some partitions have fewer replicas, or are spread over fewer racks, than the cluster allows."
            action: "Run `millstream cluster health`, which names the topics and the command that fixes them."
        - alert: MillstreamNoController
          expr: (sum by (cluster, millstream_cluster) (millstream_active_controller) or 0 * count by (cluster, millstream_cluster) (millstream_build_info)) != 1
          for: 1m
          labels: {severity: critical}
          annotations:
            summary: "There are {{ $value }} active controllers instead of one: topics and leaders cannot change."
            action: "Check with `millstream metadata quorum describe` that a majority of the metadata nodes are running and connected."
        - alert: MillstreamNodeDown
          expr: min by (cluster, millstream_cluster, node_id, node_role) (millstream_node_up) == 0
          for: 2m
          labels: {severity: warning}
          annotations:
            summary: "Node {{ $labels.node_id }} ({{ $labels.node_role }}) is down, or cannot reach the controller."
            action: "Start the node. To remove a broker permanently, run `millstream broker decommission` and `millstream node unregister`."
        - alert: MillstreamNotScraped
          expr: absent(millstream_build_info)
          for: 5m
          labels: {severity: critical}
          annotations:
            summary: "Prometheus cannot scrape any Millstream node."
            action: "Check that the nodes are running, and that Prometheus can reach their admin ports."
        - alert: MillstreamDiskSpaceLow
          expr: millstream_disk_free_bytes / millstream_disk_total_bytes < 0.15
          for: 5m
          labels: {severity: warning}
          annotations:
            summary: "{{ $value | humanizePercentage }} of the disk of {{ $labels.instance }} is free."
            action: "Free some disk space, or lower retention.ms or retention.bytes, before the broker rejects writes."
        - alert: MillstreamDiskFillingUp
          expr: millstream_disk_time_until_full_seconds < 6 * 3600
          for: 15m
          labels: {severity: warning}
          annotations:
            summary: "The logs will fill the disk of {{ $labels.instance }} in about {{ $value | humanizeDuration }}."
            action: "Find the topics that grow fastest. Lower their retention, or set log.retention.disk.percent."
        - alert: MillstreamDiskRejectsTopics
          expr: millstream_disk_rejected_topics > 0
          for: 1m
          labels: {severity: critical}
          annotations:
            summary: "The disk of {{ $labels.instance }} is nearly full: writes to {{ $value }} fast-growing topics are rejected."
            action: "Run `millstream cluster health` to see the topics. Trim them, lower their retention, or free other disk space."
        - alert: MillstreamDiskLimitExceeded
          expr: millstream_disk_limit_exceeded == 1
          for: 5m
          labels: {severity: warning}
          annotations:
            summary: "{{ $labels.instance }} cannot keep its disk limit."
            action: "Run `millstream cluster health` to see why. The limit deletes only from log topics, and needs their leaders."
        - alert: MillstreamDiskRefusesAppends
          expr: max by (cluster, millstream_cluster) (millstream_refusing_disks) > 0
          for: 1m
          labels: {severity: critical}
          annotations:
            summary: "The disks of {{ $value }} brokers are full or read-only: these brokers reject writes."
            action: "Free some disk space, and the brokers resume automatically. If a disk is read-only, repair it and restart the broker."
        - alert: MillstreamLogDirectoryOffline
          expr: millstream_log_dir_offline == 1
          labels: {severity: critical}
          annotations:
            summary: "The log directory of {{ $labels.instance }} has failed: the broker neither leads nor replicates any partition."
            action: "Find the cause in the node's log. Repair the disk, and then restart the broker."
        - alert: MillstreamSealingStuck
          expr: millstream_seal_stuck == 1
          for: 10m
          labels: {severity: warning}
          annotations:
            summary: "{{ $labels.instance }} cannot seal its logs: they take more disk space, and searches are slower."
            action: "Run `millstream cluster health` for the cause. The broker's log names the partitions whose jobs fail."
        - alert: MillstreamPolicyFailing
          expr: increase(millstream_policy_failed_appends_total[3m]) > 0
          for: 5m
          labels: {severity: critical}
          annotations:
            summary: "{{ $labels.instance }} rejects writes, because it cannot apply their policies."
            action: "Search the broker's log for \"policies cannot be applied\", which names the topic and the reason."
        - alert: MillstreamArchiveUnusable
          expr: millstream_archive_unusable == 1
          for: 5m
          labels: {severity: warning}
          annotations:
            summary: "{{ $labels.instance }} cannot use the archive: it uploads nothing, and cannot read archived records."
            action: "Run `millstream cluster health` for the cause. Check archive.url, the credentials and the object store."
        - alert: MillstreamArchiveBacklog
          expr: sum by (cluster, millstream_cluster) (millstream_archive_behind_partitions) > 0
          for: 10m
          labels: {severity: warning}
          annotations:
            summary: "Uploads of {{ $value }} partitions fail or are overdue, so their records accumulate on the brokers' disks."
            action: "Run `millstream cluster health` for the size of the backlog and its cause."
        - alert: MillstreamArchiveStopped
          expr: sum by (cluster, millstream_cluster) (millstream_archive_stopped_partitions) > 0
          for: 1m
          labels: {severity: warning}
          annotations:
            summary: "{{ $value }} partitions have stopped uploading, because the archive contradicts their logs."
            action: "Read the cause in `millstream cluster health` before you run `millstream topic resume-archiving`."
        - alert: MillstreamArchiveObjectLost
          expr: max by (cluster, millstream_cluster) (millstream_archive_unreadable_partitions) > 0
          for: 1m
          labels: {severity: critical}
          annotations:
            summary: "Objects of the archive are missing or corrupt: consumers and searches that need them fail."
            action: "Restore the object that `millstream cluster health` names, and check the bucket's lifecycle rules."
        - alert: MillstreamBackupOverdue
          expr: min by (cluster, millstream_cluster) (millstream_backup_age_seconds) and max by (cluster, millstream_cluster) (millstream_backup_overdue) == 1
          for: 2m
          labels: {severity: warning}
          annotations:
            summary: "The continuous backup is overdue: the records of the last {{ $value | humanizeDuration }} are at risk."
            action: "Run `millstream backup status` for the cause."
        - alert: MillstreamRestoreFailing
          expr: max by (cluster, millstream_cluster) (millstream_restore_failing_partitions) > 0
          for: 5m
          labels: {severity: critical}
          annotations:
            summary: "{{ $value }} partitions cannot read the backup from which they are being restored."
            action: "Run `millstream cluster health` for the cause, and keep the backup until the restore is complete."
        - alert: MillstreamErasurePending
          expr: max by (cluster, millstream_cluster) (millstream_erasures_pending) > 0
          for: 1h
          labels: {severity: warning}
          annotations:
            summary: "An erasure has been pending for an hour, so some copies of the erased records may still exist."
            action: "Run `millstream erase status` for the unfinished replicas."
        - alert: MillstreamPossibleLoss
          expr: sum by (cluster, millstream_cluster) (increase(millstream_possible_losses_total[1h])) > 0
          labels: {severity: critical}
          annotations:
            summary: "A leader election may have lost acknowledged records."
            action: "Run `millstream cluster health`, which reports the partitions and the next steps for three days."
        - alert: MillstreamConsumerLag
          expr: max by (cluster, millstream_cluster, group, topic) (millstream_consumer_group_lag_seconds) > 300
          for: 5m
          labels: {severity: warning}
          annotations:
            summary: "Group {{ $labels.group }} is {{ $value | humanizeDuration }} behind in topic {{ $labels.topic }}."
            action: "Check with `millstream group describe {{ $labels.group }}` that its members are running and committing offsets."
        - alert: MillstreamConsumerStuck
          # A new coordinator needs some minutes to judge the partition again.
          expr: max by (cluster, millstream_cluster, group, topic) (last_over_time(millstream_consumer_group_status{status="stuck"}[6m]))
          labels: {severity: warning}
          annotations:
            summary: "Group {{ $labels.group }} is stuck in topic {{ $labels.topic }}."
            action: "Find the partition and its first uncommitted record with `millstream group describe {{ $labels.group }}`."
        - alert: MillstreamQueueStalled
          # Records wait although they are not delayed, and the queue finishes none of their topic.
          # With metrics.level=cluster, the series have no topic, and the rules for queues judge each queue as a whole.
          expr: sum by (cluster, millstream_cluster, group, topic) (millstream_queue_depth_records - millstream_queue_delayed_records - millstream_queue_in_progress_records) > 0 unless sum by (cluster, millstream_cluster, group, topic) (increase(millstream_queue_accepted_records_total[10m])) > 0
          for: 15m
          labels: {severity: warning}
          annotations:
            summary: "{{ $value }} records of queue {{ $labels.group }} wait{{ with $labels.topic }} in topic {{ . }}{{ end }}, and its workers accept none."
            action: "Check with `millstream queue describe {{ $labels.group }} --members` that workers are running for the topic, and that more urgent topics do not occupy them all."
        - alert: MillstreamQueueDeadLetters
          expr: max by (cluster, millstream_cluster, group, topic) (millstream_queue_dead_letter_topic_waiting_records) > 0 or on (cluster, millstream_cluster, group) max by (cluster, millstream_cluster, group) (millstream_queue_dead_letters_waiting) > 0
          for: 5m
          labels: {severity: warning}
          annotations:
            summary: "{{ $value }} dead letters of queue {{ $labels.group }} are waiting{{ with $labels.topic }} in topic {{ . }}{{ end }}."
            action: "Read their errors with `millstream queue dead-letters {{ $labels.group }}`. Then send them again with `millstream queue retry`, or add `--discard`."
        - alert: MillstreamQueueRecordsDeleted
          expr: sum by (cluster, millstream_cluster, group, topic) (increase(millstream_queue_expired_records_total[1h])) > 0
          labels: {severity: critical}
          annotations:
            summary: "Retention or a trim has deleted unfinished records of queue {{ $labels.group }}{{ with $labels.topic }} in topic {{ . }}{{ end }}."
            action: "Send these jobs again, and add workers or raise the retention. `millstream health` names the topic."
        - alert: MillstreamCoordinatorLoading
          expr: sum by (cluster, millstream_cluster, instance) (millstream_coordinator_shards{state="loading"}) > 0
          for: 2m
          labels: {severity: critical}
          annotations:
            summary: "{{ $labels.instance }} cannot load {{ $value }} shards: their consumer groups, queues and transactional producers are unavailable."
            action: "Check that every partition of __consumer_offsets, __share_group_state and __transaction_state has a leader."
        - alert: MillstreamTransactionOpen
          # Only the brokers see a hanging transaction, and only the coordinators see one that has nothing but offsets.
          expr: max by (cluster, millstream_cluster) (millstream_partition_open_transaction_age_seconds) > 600 or max by (cluster, millstream_cluster) (millstream_transaction_oldest_open_seconds) > 600
          for: 1m
          labels: {severity: warning}
          annotations:
            summary: "A transaction has been open for {{ $value | humanizeDuration }}: consumers with read_committed wait for it."
            action: "Find it with `millstream transaction list`, or else with `millstream transaction list --hanging`."
        - alert: MillstreamTransactionMarkersStuck
          expr: max by (cluster, millstream_cluster) (millstream_transaction_oldest_ending_seconds) > 60
          for: 1m
          labels: {severity: critical}
          annotations:
            summary: "The markers of a transaction have been pending for {{ $value | humanizeDuration }}: its producer and its consumers are blocked."
            action: "`millstream transaction list` shows its topics, and `millstream cluster health` shows which partitions reject writes."
        - alert: MillstreamOtlpLogsRejected
          expr: increase(millstream_otlp_rejected_exports_total[10m]) + increase(millstream_otlp_rejected_records_total[10m]) > 0
          labels: {severity: warning}
          annotations:
            summary: "{{ $labels.instance }} has rejected OTLP logs that exporters do not send again: these lines are lost."
            action: "Read the sender and the reason in the node's log lines 'OTLP export rejected' and 'OTLP records rejected'."
        - alert: MillstreamLokiLinesRejected
          expr: increase(millstream_loki_rejected_pushes_total[10m]) + ignoring (result) increase(millstream_loki_pushed_lines_total{result="rejected"}[10m]) > 0
          labels: {severity: warning}
          annotations:
            summary: "{{ $labels.instance }} has rejected lines that Loki's senders do not send again: these lines are lost."
            action: "Read the sender and the reason in the node's log lines 'Loki push failed' and 'Loki lines rejected'."
        - alert: MillstreamSyslogDropped
          expr: increase(millstream_syslog_dropped_messages_total[10m]) > 0
          labels: {severity: warning}
          annotations:
            summary: "{{ $labels.instance }} has dropped syslog messages ({{ $labels.cause }}): these lines are lost."
            action: "Read the sender and the reason in the node's log lines 'syslog messages dropped'."
        - alert: MillstreamDescriptorsLow
          expr: (process_open_fds / process_max_fds > 0.8) and on (job, instance) millstream_build_info
          for: 5m
          labels: {severity: warning}
          annotations:
            summary: "{{ $labels.instance }} uses {{ $value | humanizePercentage }} of its file descriptors."
            action: "Raise the limit (ulimit -n, LimitNOFILE) and restart the node, or move some of its partitions to other brokers."
        - alert: MillstreamCertificateExpires
          expr: millstream_certificate_expiry_timestamp_seconds - time() < 14 * 86400
          labels: {severity: warning}
          annotations:
            summary: "The certificate of {{ $labels.instance }} expires in {{ $value | humanizeDuration }}."
            action: "Renew the certificate. After it expires, the node cannot connect to other nodes."
        - alert: MillstreamJwksUnavailable
          expr: millstream_jwks_unavailable == 1
          for: 5m
          labels: {severity: warning}
          annotations:
            summary: "{{ $labels.instance }} cannot load the JWKS, so it accepts only JWTs whose keys it already has."
            action: "Read the reason in the node's log line 'cannot load the JWKS'. Check jwt.jwks.url or jwt.jwks.file, and the identity provider."
        - alert: MillstreamNoAlertEvaluator
          expr: max by (cluster, millstream_cluster) (millstream_alert_rules) > 0 and max by (cluster, millstream_cluster) (millstream_alert_evaluator) == 0
          for: 2m
          labels: {severity: critical}
          annotations:
            summary: "No broker evaluates the alert rules on log lines, so none of them can fire."
            action: "`millstream cluster health` shows why `__alert_state` has no leader or rejects writes."
        - alert: MillstreamAlertRuleFailing
          expr: max by (cluster, millstream_cluster, rule) (millstream_alert_state{state="failing"}) == 1
          for: 5m
          labels: {severity: warning}
          annotations:
            summary: "The alert rule {{ $labels.rule }} cannot be evaluated."
            action: "Read the reason in `millstream alert list`."
        - alert: MillstreamAlertDeliveryFailing
          expr: max by (cluster, millstream_cluster, destination) (millstream_alert_delivery_failing) == 1
          for: 5m
          labels: {severity: critical}
          annotations:
            summary: "Notifications do not reach the alert destination {{ $labels.destination }}."
            action: "Read the reason in `millstream cluster health`, and check the receiver."
