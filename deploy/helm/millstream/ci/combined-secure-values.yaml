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
