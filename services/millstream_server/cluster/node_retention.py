"""Combines a node's own retention settings with the values that the cluster remembers."""

from collections.abc import Mapping

import structlog

from millstream_metadata.default_retention import (
    LOG_RETENTION_MS,
    NO_LIMIT,
    DefaultRetention,
    RetentionReport,
    as_topic_configs,
    report_record,
)
from millstream_metadata.delta import Delta
from millstream_metadata.topics.default_protection import DEFAULT_RETENTION_MS, chosen_defaults
from millstream_protocol.v1 import metadata_command_pb2 as pb
from millstream_server.cluster.health_rules import CONFIRM_TO_DELETE, format_limit, restore_advice

_log = structlog.get_logger()


class NodeRetention:
    """The default retention that applies on this node, and the node's report to the controller."""

    def __init__(
        self, node_id: int, settings: Mapping[str, int], chosen_ms: int | None = None
    ) -> None:
        """``settings`` are those of the node's roles. ``chosen_ms`` is its log.retention.ms, if an
        operator has set that."""
        self._node_id = node_id
        self._chosen_ms = () if chosen_ms is None else (chosen_ms,)
        self._stored = DefaultRetention()
        self._has_image = False
        self._warned: dict[str, int] = {}
        self.report = RetentionReport(settings)
        #: True once the broker has searched all its logs for overdue records.
        self.is_inspected = False
        #: The values that apply, by node setting.
        self.applied: Mapping[str, int] = settings
        #: The same values as defaults of topics. They override the node's configuration.
        self.topic_configs = self._topic_configs(settings)

    def confirmed_topic_configs(self) -> dict[str, str]:
        """Return what ``topic_configs`` becomes once the pending values are confirmed."""
        return self._topic_configs({**self.applied, **self._stored.pending()})

    def _topic_configs(self, values: Mapping[str, int]) -> dict[str, str]:
        # A report does not say whether a value was set, but any other than the default was.
        reported_ms = set(self._stored.configured(LOG_RETENTION_MS).values())
        chosen_ms = {*self._chosen_ms, *(reported_ms - {DEFAULT_RETENTION_MS})}
        return as_topic_configs(values) | chosen_defaults(values.get(LOG_RETENTION_MS), chosen_ms)

    @property
    def needs_inspection(self) -> bool:
        """True while only the stored records can show that log.retention.ms was lowered."""
        is_known = LOG_RETENTION_MS in self._stored.remembered or self.report.has_overdue_records
        return not is_known and self.report.settings.get(LOG_RETENTION_MS, NO_LIMIT) != NO_LIMIT

    def note_inspection(self, *, has_overdue_records: bool) -> None:
        """Record the result of a search for overdue records."""
        self.is_inspected = True
        if has_overdue_records:
            self.report = RetentionReport(self.report.settings, has_overdue_records=True)
            self._update()

    def image_changed(self, delta: Delta) -> None:
        """Follow the image. This must run before the subscribers that use the applied values."""
        self._has_image = True
        if delta.image.retention is not self._stored:
            self._stored = delta.image.retention
            self._update()

    def due_report(self) -> pb.RetentionReport | None:
        """Return the report for the next heartbeat, if it is complete and the image lacks it."""
        is_complete = self.is_inspected or not self.needs_inspection
        if self.report.settings and self._has_image and is_complete and not self._is_reported():
            return report_record(self._node_id, self.report)
        return None

    def _is_reported(self) -> bool:
        return self._stored.reports.get(self._node_id) == self.report

    def _update(self) -> None:
        self.applied = self._stored.with_report(self._node_id, self.report).applied()
        self.topic_configs = self._topic_configs(self.applied)
        # Until the report is stored, the cluster may still accept its values.
        if self._is_reported() or self.report.has_overdue_records:
            for name, configured in self.report.settings.items():
                self._log_change(name, configured)

    def _log_change(self, name: str, configured: int) -> None:
        applied = self.applied[name]
        if applied == self._warned.get(name, configured):
            return
        self._warned[name] = applied
        if applied == configured:
            _log.info(
                "the lower default retention now applies",
                setting=name,
                applied=format_limit(name, applied),
            )
            return
        lower = f"give all nodes the lower value and {CONFIRM_TO_DELETE}"
        action = f"{restore_advice(name, applied)}, or {lower}"
        _log.warning(
            "a lower default retention is not applied, because it would delete data",
            setting=name,
            configured=format_limit(name, configured),
            applied=format_limit(name, applied),
            action=action,
        )
