"""The named values in many layers of one kind: members of JSON objects, and pairs."""
