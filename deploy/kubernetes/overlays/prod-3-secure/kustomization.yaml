# The TLS overlay, with required credentials and enforced ACLs.
#
# Needs the Secret `millstream-tls` that ../prod-3-tls/kustomization.yaml describes, and a Secret `millstream-admin` whose key `token`
# holds the admin token. The nodes read both as files, so no secret appears in a pod's environment.
#
# Applying this overlay to a running cluster locks out its clients. Follow the steps in docs/operating/security.md instead.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - ../prod-3-tls
patches:
  - target:
      kind: StatefulSet
    path: workload.yaml
