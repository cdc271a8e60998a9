apiVersion: v1
kind: ConfigMap
metadata:
  name: millstream-data-source
  labels:
    grafana_datasource: "1"
data:
  millstream.yaml: |
    apiVersion: 1
    datasources:
      - name: Millstream
        type: loki
        access: proxy
        url: http://millstream:9092
        jsonData:
          manageAlerts: false # Millstream does not serve Loki's ruler. Grafana-managed rules work.
