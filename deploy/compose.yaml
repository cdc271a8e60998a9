# A cluster of eight processes, with Prometheus and Grafana: docker compose -f deploy/compose.yaml up
# Clients in the same network use broker-1:9092, Kafka clients broker-1:9093. Plaintext, for trying out.
x-node: &node
  # The service metadata-1 builds this image. The others depend on it, so that each can be started by name.
  image: millstream:0.8.0.dev0
  pull_policy: never
  depends_on: [metadata-1]
  restart: unless-stopped
  # `format` leaves a formatted folder as it is, and refuses the empty one of a metadata node that lost its disk.
  entrypoint: ["/bin/sh", "-c", "millstream format --ignore-formatted && exec millstream serve"]
  command: []
  # The shell, as the first process of a container, would not pass on the order to stop.
  init: true
  stop_grace_period: 60s
  # Docker sends the nodes' output to broker-1, for Grafana's panel of errors. With UDP, a node starts even if broker-1 is down.
  logging:
    driver: syslog
    options: {syslog-address: "udp://127.0.0.1:5514", syslog-format: rfc5424micro, tag: millstream}

x-environment: &environment
  MILLSTREAM_CLUSTER__ID: millstream-compose
  MILLSTREAM_CONTROLLER__QUORUM__VOTERS: 1@metadata-1:9092,2@metadata-2:9092,3@metadata-3:9092
  MILLSTREAM_LISTENERS: "[::]:9092"
  # Metadata nodes ignore it. The others advertise it with the host of their gRPC address.
  MILLSTREAM_KAFKA__LISTENER: "[::]:9093"
  MILLSTREAM_ADMIN__LISTENER: 0.0.0.0:9644
  MILLSTREAM_PLAINTEXT__ALLOW: "true"
  MILLSTREAM_DEFAULT__REPLICATION__FACTOR: "3"
  MILLSTREAM_OFFSETS__TOPIC__REPLICATION__FACTOR: "3"
  # The brokers share this volume. For S3, set s3://BUCKET, and add AWS_REGION, AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY.
  MILLSTREAM_ARCHIVE__URL: file:///archive

services:
  metadata-1:
    <<: *node
    build:
      context: ..
      dockerfile: deploy/Dockerfile
    depends_on: []
    environment:
      <<: *environment
      MILLSTREAM_NODE__ID: "1"
      MILLSTREAM_PROCESS__ROLES: metadata
      MILLSTREAM_ADVERTISED__LISTENERS: metadata-1:9092
    volumes: ["metadata-1:/var/lib/millstream"]
  metadata-2:
    <<: *node
    environment:
      <<: *environment
      MILLSTREAM_NODE__ID: "2"
      MILLSTREAM_PROCESS__ROLES: metadata
      MILLSTREAM_ADVERTISED__LISTENERS: metadata-2:9092
    volumes: ["metadata-2:/var/lib/millstream"]
  metadata-3:
    <<: *node
    environment:
      <<: *environment
      MILLSTREAM_NODE__ID: "3"
      MILLSTREAM_PROCESS__ROLES: metadata
      MILLSTREAM_ADVERTISED__LISTENERS: metadata-3:9092
    volumes: ["metadata-3:/var/lib/millstream"]
  broker-1:
    <<: *node
    environment:
      <<: *environment
      MILLSTREAM_NODE__ID: "11"
      MILLSTREAM_PROCESS__ROLES: broker
      MILLSTREAM_ADVERTISED__LISTENERS: broker-1:9092
      MILLSTREAM_SYSLOG__LISTENER: "[::]:5514"
    # Loki's senders on the host find the HTTP API at their usual port.
    ports: ["127.0.0.1:3100:9092", "127.0.0.1:5514:5514/udp"]
    volumes: ["broker-1:/var/lib/millstream", "archive:/archive"]
  broker-2:
    <<: *node
    environment:
      <<: *environment
      MILLSTREAM_NODE__ID: "12"
      MILLSTREAM_PROCESS__ROLES: broker
      MILLSTREAM_ADVERTISED__LISTENERS: broker-2:9092
    volumes: ["broker-2:/var/lib/millstream", "archive:/archive"]
  broker-3:
    <<: *node
    environment:
      <<: *environment
      MILLSTREAM_NODE__ID: "13"
      MILLSTREAM_PROCESS__ROLES: broker
      MILLSTREAM_ADVERTISED__LISTENERS: broker-3:9092
    volumes: ["broker-3:/var/lib/millstream", "archive:/archive"]
  coordinator-1:
    <<: *node
    environment:
      <<: *environment
      MILLSTREAM_NODE__ID: "21"
      MILLSTREAM_PROCESS__ROLES: coordinator
      MILLSTREAM_ADVERTISED__LISTENERS: coordinator-1:9092
    volumes: ["coordinator-1:/var/lib/millstream"]
  coordinator-2:
    <<: *node
    environment:
      <<: *environment
      MILLSTREAM_NODE__ID: "22"
      MILLSTREAM_PROCESS__ROLES: coordinator
      MILLSTREAM_ADVERTISED__LISTENERS: coordinator-2:9092
    volumes: ["coordinator-2:/var/lib/millstream"]
  prometheus:
    image: prom/prometheus:v3.7.3
    volumes:
      - ./prometheus/prometheus.yml:/etc/prometheus/prometheus.yml:ro
      - ./prometheus/alerts.yml:/etc/prometheus/alerts.yml:ro
    ports: ["127.0.0.1:9090:9090"]
  grafana:
    image: grafana/grafana:11.6.0
    volumes:
      - ./grafana/provisioning/datasources:/etc/grafana/provisioning/datasources:ro
      - ./grafana/provisioning/dashboards:/etc/grafana/provisioning/dashboards:ro
      - ./grafana:/etc/grafana/dashboards:ro
      - grafana:/var/lib/grafana
    ports: ["127.0.0.1:3000:3000"]

volumes:
  archive: {}
  grafana: {}
  metadata-1: {}
  metadata-2: {}
  metadata-3: {}
  broker-1: {}
  broker-2: {}
  broker-3: {}
  coordinator-1: {}
  coordinator-2: {}
