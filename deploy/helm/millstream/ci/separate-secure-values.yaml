# Separate roles with certificates from a given Secret, as in the Kustomize overlay prod-3-secure.
shape: separate
tls:
  enabled: true
  existingSecret: millstream-tls
auth:
  enabled: true
  adminTokenSecret: millstream-admin
