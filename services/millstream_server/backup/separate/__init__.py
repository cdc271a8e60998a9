"""A separate backup, for which a client reads the cluster and writes the objects."""
