"""Programs for developers: benchmarks, campaigns, the demo, code generators and checks."""
