"""Reads all of ``app-logs`` into Polars, without an object per record, and counts its lines."""

import os
import sys

import polars as pl

from millstream import Admin, Consumer, TopicPartition

SERVERS = os.environ.get("MILLSTREAM_BOOTSTRAP_SERVERS", "127.0.0.1:9092")

with Admin(bootstrap_servers=SERVERS) as admin:
    (topic,) = admin.describe_topics(["app-logs"])
partitions = [TopicPartition(topic.name, partition.partition) for partition in topic.partitions]

frames = []
with Consumer(bootstrap_servers=SERVERS, auto_offset_reset="earliest") as consumer:
    consumer.assign(partitions)
    ends = consumer.end_offsets(partitions)
    while any(consumer.position(partition) < ends[partition] for partition in partitions):
        if (batch := consumer.consume_arrow(timeout=1)) is not None:
            frames.append(pl.DataFrame(batch))
if not frames:
    sys.exit("app-logs has no records")

line = pl.col("value").cast(pl.String).str
counts = pl.concat(frames).group_by(
    logger=line.json_path_match("$.logger"), level=line.json_path_match("$.level")
)
print(counts.len("lines").sort("lines", descending=True).write_csv(), end="")
