"""The marker, which binds a cluster to its archive, and a broker's checks of it."""
