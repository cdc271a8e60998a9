# Alerts of a Millstream cluster, for any Prometheus that scrapes the admin ports of its nodes. What to do about each one:
# docs/troubleshooting.md. Nodes of one cluster share the label "cluster", which the scrape configuration gives them; a single
# cluster needs none. After a change: make alerts.
groups:
  - name: millstream
    rules:
      - alert: MillstreamPartitionsWithoutLeader
        expr: max by (cluster) (millstream_leaderless_partitions) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} partitions have no leader: they take no records and answer no reads."
          action: "Start the brokers that are down. `millstream health` names the partitions."
      - alert: MillstreamPartitionsUnderMinInSync
        expr: max by (cluster) (millstream_under_min_isr_partitions) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} partitions have fewer in-sync replicas than min.insync.replicas: writes with acks=all are refused."
          action: "Start the brokers that are down, or look at their disks and logs."
      - alert: MillstreamReplicaLag
        expr: max by (cluster) (millstream_under_replicated_partitions) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} partitions have replicas that are down or lag behind their leader."
          action: "Look which replicas: `millstream topic describe`, and the panel \"ISR lag in seconds\"."
      - alert: MillstreamNoController
        expr: (sum by (cluster) (millstream_active_controller) or 0 * count by (cluster) (millstream_build_info)) != 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "There are {{ $value }} active controllers instead of one: topics and leaders cannot change."
          action: "A majority of the metadata nodes must run and reach one another: `millstream metadata quorum describe`."
      - alert: MillstreamNodeDown
        expr: min by (cluster, node_id, node_role) (millstream_node_up) == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "Node {{ $labels.node_id }} ({{ $labels.node_role }}) is down, or cannot reach the controller."
          action: "Start it; if it is gone for good, take it out: `millstream broker decommission`, `millstream node unregister`."
      - alert: MillstreamNotScraped
        expr: absent(millstream_build_info)
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "No node of Millstream answers Prometheus."
          action: "Either all nodes are down, or Prometheus does not reach their admin ports."
      - alert: MillstreamDiskSpaceLow
        expr: millstream_disk_free_bytes / millstream_disk_total_bytes < 0.15
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value | humanizePercentage }} of the disk of {{ $labels.instance }} is free."
          action: "Make room, or lower retention.ms or retention.bytes, before appends are refused."
      - alert: MillstreamDiskRefusesAppends
        expr: max by (cluster) (millstream_refusing_disks) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The disks of {{ $value }} brokers are full or read-only: they take no records."
          action: "Make room; the brokers go on by themselves."
      - alert: MillstreamLogDirectoryOffline
        expr: millstream_log_dir_offline == 1
        labels: {severity: critical}
        annotations:
          summary: "The log directory of {{ $labels.instance }} failed: the broker leads and copies nothing."
          action: "The log of the node says why. Check the disk, then start the broker again."
      - alert: MillstreamPossibleLoss
        expr: sum by (cluster) (increase(millstream_possible_losses_total[1h])) > 0
        labels: {severity: critical}
        annotations:
          summary: "Partitions got leaders whose logs may lack acknowledged records."
          action: "The controller's log names them: look for \"possible_data_loss\": true."
      - alert: MillstreamConsumerLag
        expr: max by (cluster, group, topic) (millstream_consumer_group_lag_seconds) > 300
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Group {{ $labels.group }} is {{ $value | humanizeDuration }} behind in topic {{ $labels.topic }}."
          action: "Look whether its members run and commit: `millstream group describe {{ $labels.group }}`."
      - alert: MillstreamCoordinatorLoading
        expr: sum by (cluster, instance) (millstream_coordinator_shards{state="loading"}) > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} cannot load {{ $value }} shards of consumer groups: their members get no partitions and commit nothing."
          action: "It reads them from __consumer_offsets: see whether each of its partitions has a leader."
      - alert: MillstreamDescriptorsLow
        expr: (process_open_fds / process_max_fds > 0.8) and on (job, instance) millstream_build_info
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} uses {{ $value | humanizePercentage }} of its file descriptors."
          action: "Raise the limit (ulimit -n, LimitNOFILE) and start the node again, or spread its partitions."
      - alert: MillstreamCertificateExpires
        expr: millstream_certificate_expiry_timestamp_seconds - time() < 14 * 86400
        labels: {severity: warning}
        annotations:
          summary: "The certificate of {{ $labels.instance }} ends in {{ $value | humanizeDuration }}."
          action: "Renew it; a node without a valid certificate reaches no other."
