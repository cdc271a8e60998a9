"""The APIs of other Kafka clients, implemented with Millstream's SDK for gradual migration."""
