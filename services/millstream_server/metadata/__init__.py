"""The metadata role: a voter of the Raft quorum, and the controller while it leads."""
