"""Serves ``RestoreService``."""

from collections import defaultdict
from collections.abc import Sequence

from millstream.v1 import restore_service_pb2 as pb
from millstream_metadata.backups import check_imported
from millstream_metadata.image import Image, TopicState
from millstream_protocol.v1.backup_metadata_pb2 import RestoreReport, RestoreSource
from millstream_server.backup.broker.monitoring.metrics import backup_facts
from millstream_server.backup.broker.monitoring.progress import BackupProgress
from millstream_server.broker.replicas.context import BrokerContext
from millstream_server.runtime.rpc.access import CLUSTER, TOPIC, Operation, always, topics
from millstream_server.runtime.rpc.audit import Audit, clipped
from millstream_server.runtime.rpc.callers import Caller
from millstream_server.runtime.rpc.rows import MethodRow, ServiceRows
from millstream_server.schemas.serving.store import ConfirmSchemas

_PROBLEMS_MAX = 10


class RestoreServicer:
    """Restores topics, and reports the progress that the metadata has."""

    def __init__(
        self, context: BrokerContext, progress: BackupProgress, confirm_schemas: ConfirmSchemas
    ) -> None:
        self._confirm_schemas = confirm_schemas
        self._context = context
        self._progress = progress

    async def restore_topic(
        self, request: pb.RestoreTopicRequest, caller: Caller
    ) -> pb.RestoreTopicResponse:
        """Create a topic from a backup."""
        from millstream_server.backup.broker.restoring.topic_restore import restore_topic

        return await restore_topic(self._context, self._confirm_schemas, request, caller)

    async def describe_restores(
        self, request: pb.DescribeRestoresRequest, caller: Caller
    ) -> pb.DescribeRestoresResponse:
        """List the topics that have restore sources."""
        image = await self._context.cluster.read_barrier()
        response = pb.DescribeRestoresResponse()
        check_imported(image, restores=False)
        if origin := image.backups.origin:
            response.origin_url = origin.url
            response.origin_time_ms = origin.cut_ms
            facts = backup_facts(self._context, self._progress)
            response.has_own_backup = facts.newest_ms > origin.time_ms
        sources = defaultdict(list)
        for source in image.backups.sources.values():
            sources[source.topic_id].append(source)
        for topic in sorted(map(image.topics.__getitem__, sources), key=lambda topic: topic.name):
            progress = _progress(image, topic, sources[topic.topic_id])
            if not caller.access.permits(TOPIC, topic.name, Operation.DESCRIBE):
                progress.name = ""
                del progress.problems[:]
            response.topics.append(progress)
        return response


def _progress(
    image: Image, topic: TopicState, sources: Sequence[RestoreSource]
) -> pb.RestoringTopic:
    remaining_bytes = 0
    unfinished = set()
    problems = []
    for source in sources:
        reports = {(report.node_id, report.node_epoch): report for report in source.reports}
        not_begun = RestoreReport(remaining_bytes=source.size_bytes)
        sizes = [0]
        for node_id in topic.partitions[source.partition].replicas:
            node = image.nodes[node_id]
            report = reports.get((node_id, node.epoch), not_begun)
            if not report.is_done:
                sizes.append(report.remaining_bytes)
                unfinished.add(node_id)
                if node.fenced:
                    problems.append(f"broker {node_id} is down")
                elif report.error:
                    problems.append(f"partition {source.partition}: {report.error}")
        remaining_bytes += max(sizes)
    return pb.RestoringTopic(
        name=topic.name,
        url=sources[0].url,
        partition_count=len(topic.partitions),
        finished_partition_count=len(topic.partitions) - len(sources),
        remaining_bytes=remaining_bytes,
        unfinished_node_ids=sorted(unfinished),
        problems=list(dict.fromkeys(problems))[:_PROBLEMS_MAX],
    )


RESTORE_SERVICE = ServiceRows(
    pb.DESCRIPTOR.services_by_name["RestoreService"],
    MethodRow(
        "RestoreTopic",
        RestoreServicer.restore_topic,
        Operation.ALTER,
        lambda request: [CLUSTER, *topics([request.new_name], Operation.CREATE)],
        Audit(TOPIC, lambda request, names: {"original": clipped(request.topic)}),
    ),
    MethodRow(
        "DescribeRestores", RestoreServicer.describe_restores, Operation.DESCRIBE, always(CLUSTER)
    ),
)
