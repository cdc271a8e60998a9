"""Campaigns and benchmarks of the metadata quorum."""
