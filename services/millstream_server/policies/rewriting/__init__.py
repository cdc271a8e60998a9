"""The part of policies that runs in a worker process, and the messages to and from it."""
