# A single node for development, which clients outside Kubernetes reach at the IP address of its host.
shape: single
kafka:
  enabled: true
console:
  enabled: true
external:
  enabled: true
  type: NodePort
  tls:
    enabled: false
  allowInsecure: true
node:
  storage:
    size: 8Gi
provisioning:
  topics:
    - {name: otlp-logs, partitions: 2, settings: {retention.ms: 2592000000}}
