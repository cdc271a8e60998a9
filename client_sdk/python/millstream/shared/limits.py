"""The limits that both clients and brokers apply."""

#: The max.message.bytes of a topic, unless the topic or the brokers set another.
RECORD_BYTES_DEFAULT = 1024 * 1024
#: The largest max.message.bytes that a topic can have. A record must fit into one gRPC message of
#: 16 MiB, also in a batch that compaction has joined.
RECORD_BYTES_MAX = 15 * 1024 * 1024
