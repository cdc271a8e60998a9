# Every key of `millstream config show` as MILLSTREAM_SECTION__KEY.
# Plaintext inside the cluster network: anybody who reaches the port can read and write. network-policy.yaml says who does.
# overlays/prod-3-tls has TLS instead.
apiVersion: v1
kind: ConfigMap
metadata:
  name: millstream
data:
  MILLSTREAM_CLUSTER__ID: millstream
  MILLSTREAM_CONTROLLER__QUORUM__VOTERS: >-
    100@millstream-metadata-0.millstream-metadata:9092,101@millstream-metadata-1.millstream-metadata:9092,102@millstream-metadata-2.millstream-metadata:9092
  MILLSTREAM_DATA__DIR: /var/lib/millstream
  # Both ports accept IPv4 and IPv6.
  MILLSTREAM_LISTENERS: "[::]:9092"
  MILLSTREAM_ADMIN__LISTENER: 0.0.0.0:9644
  MILLSTREAM_PLAINTEXT__ALLOW: "true"
  MILLSTREAM_LOG__FORMAT: json
  MILLSTREAM_NUM__PARTITIONS: "3"
  # Named, so that a topic waits for its brokers instead of getting fewer replicas.
  MILLSTREAM_DEFAULT__REPLICATION__FACTOR: "3"
  MILLSTREAM_OFFSETS__TOPIC__REPLICATION__FACTOR: "3"
