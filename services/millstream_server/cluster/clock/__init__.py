"""A node's use of the cluster's clock, whose rules are in ``millstream_metadata.clock``."""
