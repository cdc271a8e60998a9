"""``make campaign NAME=migration``: follows docs/operating/migrating.md with a real Kafka, there
and back."""
