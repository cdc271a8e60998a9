"""Detects a lowered log.retention.ms in a cluster that does not remember the setting yet.

A folder of a release before 0.4.0 does not store the setting, so at its first start the logs are
the only evidence. A record is *overdue* if the broker's value would have deleted it well before the
broker started.
"""

from collections.abc import Iterable

from millstream_metadata.default_retention import LOG_RETENTION_MS
from millstream_metadata.topics.topic_config import settings
from millstream_server.broker.replicas.expired_records import measure_expired
from millstream_server.broker.replicas.registry import Replicas
from millstream_server.storage.log.log import Log

# Records also expire while a broker is stopped for an upgrade.
_DOWNTIME_MS_MAX = 3_600_000


async def has_overdue_records(replicas: Replicas, logs: Iterable[Log], started_ms: int) -> bool:
    """Return True if one of these logs uses the default retention, and has overdue records.
    ``started_ms`` is the wall-clock time at which the broker started."""
    context = replicas.context
    now = context.clock.timeline().as_known()
    default_ms = context.cluster.retention.report.settings[LOG_RETENTION_MS]
    grace_ms = _DOWNTIME_MS_MAX + context.config.retention_interval_ms
    overdue_ms = default_ms + grace_ms + max(0, now.age_ms(started_ms))
    for log in logs:
        topic = context.cluster.image.topics.get(log.key[0])
        state = context.cluster.image.partition(*log.key)
        if topic is None or state is None or context.node_id not in state.replicas:
            continue
        if "retention.ms" in topic.configs or not settings(topic.configs, {}).cleanup_delete:
            continue
        if log.failure is None:
            expired = await measure_expired(replicas, log, overdue_ms, None, now)
            if expired is not None and expired.record_count:
                return True
    return False
