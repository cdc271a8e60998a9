"""The I/O around consumer groups: calls, streams and requests to partition leaders."""
