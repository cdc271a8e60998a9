# For clusters with the Prometheus operator: scrapes the nodes and loads the alerts. In an overlay:
#   components: [../../components/prometheus-operator]
# Give the namespace of Prometheus the label millstream-scraper=true, which the NetworkPolicy admits.
# Without the operator, load deploy/prometheus/alerts.yml as a rules file; the pods carry the usual prometheus.io annotations.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
resources:
  - pod-monitor.yaml
  - alerts.yaml
