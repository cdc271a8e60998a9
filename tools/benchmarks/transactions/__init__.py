"""``make bench-transactions``: the cost of transactions, compared with Kafka."""
