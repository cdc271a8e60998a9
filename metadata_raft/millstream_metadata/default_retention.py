"""The default retention that a cluster remembers, so that a forgotten setting deletes nothing.

Each node reports the settings with which it was started, and the cluster applies the highest value
that it has seen. Only an operator's confirmation lowers that value, and only to the highest value
of any node. A lower default needs a confirmation even if no record is old enough yet, because the
mistake would otherwise go unnoticed until records are missing.
"""

from collections.abc import Collection, Iterable, Mapping
from math import inf

from msgspec import Struct, field

from millstream_protocol.errors import Reason, ServiceError
from millstream_protocol.v1 import metadata_command_pb2 as pb

NO_LIMIT = -1
LOG_RETENTION_MS = "log.retention.ms"
LOG_RETENTION_BYTES = "log.retention.bytes"
OFFSETS_RETENTION_MINUTES = "offsets.retention.minutes"
#: The remembered node settings, each with the role that uses it.
SETTING_ROLES = {
    LOG_RETENTION_BYTES: "broker",
    LOG_RETENTION_MS: "broker",
    OFFSETS_RETENTION_MINUTES: "coordinator",
}
_TOPIC_SETTINGS = {LOG_RETENTION_BYTES: "retention.bytes", LOG_RETENTION_MS: "retention.ms"}


class RetentionReport(Struct, frozen=True):
    """The default retention with which a node was started."""

    settings: Mapping[str, int]
    # True if the broker's records show that it had a higher log.retention.ms.
    has_overdue_records: bool = False


class DefaultRetention(Struct, frozen=True):
    """The remembered values by setting, and the last report of each registered node."""

    remembered: Mapping[str, int] = field(default_factory=dict)
    reports: Mapping[int, RetentionReport] = field(default_factory=dict)

    def configured(self, name: str) -> dict[int, int]:
        """Return the reported values of a setting, by node id."""
        return {
            node_id: report.settings[name]
            for node_id, report in self.reports.items()
            if name in report.settings
        }

    def applied(self) -> dict[str, int]:
        """Return the value that applies for each setting that is remembered or reported."""
        values = {}
        for name in SETTING_ROLES:
            limits = list(self.configured(name).values())
            if name in self.remembered:
                limits.append(self.remembered[name])
            elif self._is_former_value_unknown(name):
                limits.append(NO_LIMIT)
            if limits:
                values[name] = highest(limits)
        return values

    def pending(self) -> dict[str, int]:
        """Return the lower values that await confirmation."""
        return {
            name: highest(limits)
            for name, applied in self.applied().items()
            if (limits := self.configured(name).values()) and applied not in limits
        }

    def with_report(self, node_id: int, report: RetentionReport) -> "DefaultRetention":
        """Return the state in which this report replaces the node's earlier report."""
        return DefaultRetention(self.remembered, {**self.reports, node_id: report})

    def settled(
        self, roles: Mapping[int, Collection[str]], *, has_topics: bool
    ) -> "DefaultRetention":
        """Remember the values that apply. ``roles`` has the roles of each registered node.

        A first value waits for the reports of all nodes, because any broker may have overdue
        records. A cluster without topics has nothing to lose, and takes the values of its nodes.
        """
        reports = {node_id: report for node_id, report in self.reports.items() if node_id in roles}
        state = DefaultRetention(self.remembered, reports)
        values = state.applied() if has_topics else state.applied() | state.pending()
        unreported_roles = {role for node_id in roles.keys() - reports for role in roles[node_id]}
        remembered = {
            name: value
            for name, value in values.items()
            if name in self.remembered
            or not (SETTING_ROLES[name] in unreported_roles or state._is_former_value_unknown(name))
        }
        return DefaultRetention(remembered, reports)

    def confirmed(self, settings: Mapping[str, int]) -> "DefaultRetention":
        """Return the state in which these values apply. Raises ServiceError INVALID_CONFIG unless
        they are the highest values of the nodes."""
        expected = self.applied() | self.pending()
        for name, value in sorted(settings.items()):
            if name not in expected:
                raise ServiceError(
                    Reason.INVALID_CONFIG, f"no node has reported a retention {name[:80]!r}"
                )
            if value != expected[name]:
                raise ServiceError(
                    Reason.INVALID_CONFIG,
                    f"the highest {name} of any node is {expected[name]}, not {value}: restart "
                    f"every {SETTING_ROLES[name]} with the new value first",
                )
        return DefaultRetention({**self.remembered, **settings}, self.reports)

    def _is_former_value_unknown(self, name: str) -> bool:
        reports = self.reports.values()
        return name == LOG_RETENTION_MS and any(report.has_overdue_records for report in reports)


def highest(limits: Iterable[int]) -> int:
    """Return the limit that keeps the most data."""
    return max(limits, key=lambda limit: inf if limit == NO_LIMIT else limit)


def as_topic_configs(settings: Mapping[str, int]) -> dict[str, str]:
    """Return the defaults of topic settings that these node settings define."""
    return {key: str(settings[name]) for name, key in _TOPIC_SETTINGS.items() if name in settings}


def setting_records(settings: Mapping[str, int]) -> list[pb.RetentionSetting]:
    """Return settings as messages, sorted by name."""
    return [pb.RetentionSetting(name=name, value=settings[name]) for name in sorted(settings)]


def settings_of(records: Iterable[pb.RetentionSetting]) -> dict[str, int]:
    """The inverse of ``setting_records``."""
    return {record.name: record.value for record in records}


def report_record(node_id: int, report: RetentionReport) -> pb.RetentionReport:
    """Return a node's report as a message."""
    return pb.RetentionReport(
        node_id=node_id,
        settings=setting_records(report.settings),
        has_overdue_records=report.has_overdue_records,
    )


def report_of(record: pb.RetentionReport) -> RetentionReport:
    """The inverse of ``report_record``."""
    return RetentionReport(settings_of(record.settings), record.has_overdue_records)
