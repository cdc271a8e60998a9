# Adds a cluster without TLS as a Loki data source to a Grafana in the same namespace, through Grafana's sidecar. In an overlay:
#   components: [../../components/grafana]
# For other clusters, see docs/logs/grafana.md.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
resources:
  - data-source.yaml
