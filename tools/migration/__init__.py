"""``make campaign NAME=migration``: follows docs/migrating-from-kafka.md with a real Kafka, there
and back."""
