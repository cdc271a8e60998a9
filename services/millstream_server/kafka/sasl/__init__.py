"""The SASL mechanisms of the Kafka port."""
