"""The benchmarks of alerts."""
