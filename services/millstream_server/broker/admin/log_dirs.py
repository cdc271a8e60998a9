"""`DescribeLogDirs`: describes this broker's own log directory."""

from millstream.v1 import broker_service_pb2 as pb
from millstream_server.broker.replicas.registry import Replicas
from millstream_server.broker.resources.jobs import run_job
from millstream_server.runtime.rpc.access import TOPIC, Access


async def describe_log_dirs(
    replicas: Replicas, path: str, request: pb.DescribeLogDirsRequest, access: Access
) -> pb.DescribeLogDirsResponse:
    """Describe the directory and its logs. Logs that are not in the metadata are shown offline."""
    wanted = set(request.topics)
    context = replicas.context
    image = context.cluster.image
    partitions = []
    for log in sorted(context.directory.all_logs(), key=lambda log: log.key):
        topic_id, number = log.key
        topic = image.topics.get(topic_id)
        name = topic.name if topic is not None else ""
        if (wanted and name not in wanted) or not access.permits(TOPIC, name):
            continue
        reason = str(log.failure) if log.failure is not None else ""
        state = image.partition(topic_id, number)
        if not reason and (state is None or context.node_id not in state.replicas):
            reason = "the metadata does not assign this log to this broker; it is kept, not served"
        partitions.append(
            pb.LogDirPartition(
                topic=name,
                topic_id=topic_id,
                partition=number,
                size_bytes=log.size_bytes,
                segment_count=log.segment_count,
                log_start_offset=log.start_offset,
                log_end_offset=log.written_end_offset,
                synced_end_offset=log.synced_end_offset,
                offline_reason=reason,
                last_epoch=log.epochs.latest or 0,
            )
        )
    try:
        total, free = await run_job(context.reads, context.directory.disk_usage)
    except OSError:  # The offline reason describes the failure.
        total = free = 0
    offline = context.directory.offline_reason
    return pb.DescribeLogDirsResponse(
        node_id=context.node_id,
        log_dirs=[
            pb.LogDir(
                path=path,
                total_bytes=total,
                free_bytes=free,
                offline_reason=str(offline) if offline is not None else "",
                partitions=partitions,
                refusal=context.disk.rejection_reason,
            )
        ],
    )
