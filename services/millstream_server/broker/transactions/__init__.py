"""The part of transactions that the leaders of partitions carry out."""
