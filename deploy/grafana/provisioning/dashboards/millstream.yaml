# Loads the dashboards that deploy/compose.yaml mounts.
apiVersion: 1
providers:
  - name: Millstream
    type: file
    options:
      path: /etc/grafana/dashboards
