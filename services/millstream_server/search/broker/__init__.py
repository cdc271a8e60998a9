"""The steps of a search that run on the leader of a partition."""
