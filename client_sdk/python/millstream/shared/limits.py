"""The limits that both clients and brokers apply."""

#: The largest max.message.bytes that a topic can have.
RECORD_BYTES_MAX = 15 * 1024 * 1024
