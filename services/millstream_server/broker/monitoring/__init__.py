"""`MonitoringService`: the health of the cluster, and the usage of its topics and brokers."""
