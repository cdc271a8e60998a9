# The base with a port for Kafka clients, which begin at millstream:9093. For TLS, name ../prod-3-tls instead of the base.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - ../../base
components:
  - ../../components/kafka
