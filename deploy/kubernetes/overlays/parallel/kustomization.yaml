# The base for a new installation. For TLS, name ../prod-3-tls instead of the base.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - ../../base
components:
  - ../../components/parallel
