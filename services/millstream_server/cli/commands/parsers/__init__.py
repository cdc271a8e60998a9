"""``millstream parser``, which teaches the cluster the formats of your own log lines."""
