# Plaintext and anonymous clients inside Kubernetes. Outside, clients need TLS and credentials.
shape: separate
kafka:
  enabled: true
auth:
  enabled: true
  authentication: optional
  authorization: "off"
  adminTokenSecret: millstream-admin
  clusterSecret: millstream-cluster
external:
  enabled: true
  type: NodePort
  nodePort:
    host: kubernetes.example.com
  tls:
    existingSecret: public-certificate
