"""``millstream cluster apply``, which brings a cluster to the state that a file declares."""
