"""``make bench NAME=transactions``: the cost of transactions, compared with Kafka."""
