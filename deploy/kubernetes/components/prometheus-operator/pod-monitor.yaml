apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: millstream
spec:
  selector:
    matchLabels:
      app.kubernetes.io/name: millstream
  podMetricsEndpoints:
    - port: admin
      interval: 15s
      relabelings:
        # Dashboards and alerts distinguish clusters by this label. The label cluster usually names the Kubernetes cluster.
        - sourceLabels: [__meta_kubernetes_namespace]
          targetLabel: millstream_cluster
