# Three nodes with TLS from cert-manager, authentication, the Kafka port, and a load balancer for each pod.
kafka:
  enabled: true
console:
  enabled: true
tls:
  enabled: true
auth:
  enabled: true
  adminTokenSecret: millstream-admin
  clusterSecret: millstream-cluster
external:
  enabled: true
  loadBalancer:
    domain: logs.example.com
provisioning:
  topics:
    - {name: otlp-logs, partitions: 2, settings: {retention.ms: 2592000000}}
  users:
    - {name: shipper, passwordSecret: shipper-password}
  acls:
    - {user: shipper, operations: [write], topics: [otlp-logs]}
  parsers:
    - {name: billing, where: service=billing, pattern: "<time>|<level>|<message>", levels: {E: error}}
  policies:
    - {name: secrets, topics: "@logs", mask: [email, bearer-token], fields: [session], hash: true}
    - {name: chatty, topics: otlp-logs, where: service=cart level=info, sample: 10%}
  alerts:
    destinations:
      - {name: oncall, kind: slack, urlSecret: oncall-url}
    rules:
      - {name: errors, topics: otlp-logs, query: error, above: 10}
