"""A whole cluster in one thread: production code on a simulated loop, network, disk and quorum."""
