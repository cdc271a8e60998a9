apiVersion: v2
name: millstream
description: A Kafka-style distributed log with a gRPC API and Kafka's protocol.
type: application
version: 0.8.0-dev.0
appVersion: 0.8.0.dev0
# Pods derive their node id from the label apps.kubernetes.io/pod-index, which is on by default since 1.28.
kubeVersion: ">=1.28.0-0"
keywords: [kafka, streaming, log, grpc]
