"""Clients of Kafka's protocol on the simulated cluster, and the port that serves them."""
