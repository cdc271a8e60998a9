# The data sources for the cluster of deploy/compose.yaml.
apiVersion: 1
datasources:
  - name: Millstream
    type: loki
    access: proxy
    url: http://broker-1:9092
    isDefault: true
    jsonData:
      manageAlerts: false # Millstream does not serve Loki's ruler. Grafana-managed rules work.
  - name: Prometheus
    type: prometheus
    access: proxy
    url: http://prometheus:9090
