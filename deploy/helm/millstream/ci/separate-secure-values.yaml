# Separate roles with certificates from a given Secret, as in the Kustomize overlay prod-3-secure.
shape: separate
tls:
  enabled: true
  existingSecret: millstream-tls
auth:
  enabled: true
  adminTokenSecret: millstream-admin
provisioning:
  topics:
    - {name: otlp-logs, partitions: 2, settings: {retention.ms: 2592000000}}
  users:
    - {name: shipper, passwordSecret: shipper-password}
  acls:
    - {user: shipper, operations: [write], topics: [otlp-logs]}
