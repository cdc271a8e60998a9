"""Combines the evaluator's report with the rules of the image. No I/O."""

from collections.abc import Iterator, Mapping, Sequence
from typing import NamedTuple

from millstream.shared.wording import counted
from millstream.v1 import alert_service_pb2 as pb
from millstream_protocol.v1.alert_evaluator_service_pb2 import GetEvaluationResponse
from millstream_protocol.v1.metadata_command_pb2 import AlertRuleRecord
from millstream_server.cluster.health_rules import (
    Finding,
    FindingCode,
    Severity,
    describe_ownerless_rules,
)
from millstream_server.runtime.text.code_spans import as_code, listed_as_code

_NAMED_MAX = 3


class AlertOverview(NamedTuple):
    """The state of alerting in the cluster."""

    rules: Mapping[str, AlertRuleRecord]
    report: GetEvaluationResponse
    #: Why there is no report.
    problem: str = ""
    #: The sorted names of the rules whose owners' user groups expire soon.
    expiring: Sequence[str] = ()

    def statuses(self) -> dict[str, pb.AlertStatus]:
        """Return the status of each rule by its name. The result for an earlier definition is never
        returned, because other callers may have been allowed to see it."""
        error = self.problem or "the rule has not been evaluated yet"
        statuses = {}
        for name, record in self.rules.items():
            evaluated = self.report.rules.get(record.rule_id)
            if evaluated is not None and evaluated.updated_ms == record.updated_ms:
                statuses[name] = evaluated.status
            else:
                statuses[name] = pb.AlertStatus(state=pb.ALERT_STATE_UNKNOWN, error=error)
        return statuses

    def findings(self, *, may_name_rules: bool, is_secured: bool) -> Iterator[Finding]:
        """Yield the problems for the health check. A firing rule is no problem of the cluster.
        Rules need an owner only if the cluster ``is_secured``."""
        if self.problem:
            text = f"alert rules are not evaluated: {self.problem}"
            yield Finding(FindingCode.NO_ALERT_EVALUATOR, Severity.CRITICAL, text)
        statuses = sorted(self.statuses().items())
        failing = [name for name, status in statuses if status.state == pb.ALERT_STATE_FAILING]
        if is_secured and (ownerless := ownerless_rules(self.rules)):
            # ACLs may allow anonymous reads, or not be enforced yet.
            severity = Severity.OK if set(failing).isdisjoint(ownerless) else Severity.WARNING
            text = describe_ownerless_rules(len(ownerless))
            yield Finding(FindingCode.ALERT_RULES_OWNERLESS, severity, text, advisory=True)
        reports = [(name, self.report.rules.get(self.rules[name].rule_id)) for name, _ in statuses]
        doubtful = [name for name, report in reports if report and report.is_doubtful]
        awaiting = [name for name, report in reports if report and report.awaits_field]
        late = [name for name, report in reports if report and report.has_untimely_lines]
        for code, severity, names, predicate in (
            (FindingCode.ALERT_RULES_FAILING, Severity.WARNING, failing, "cannot be evaluated"),
            (
                FindingCode.ALERT_RULES_DOUBTFUL,
                Severity.WARNING,
                doubtful,
                "may have a mistake, such as a misspelt field",
            ),
            (
                FindingCode.ALERT_RULES_AWAIT_FIELDS,
                Severity.OK,
                awaiting,
                "can fire only on a field that no recent line has",
            ),
            (
                FindingCode.ALERT_OWNERS_EXPIRING,
                Severity.WARNING,
                self.expiring,
                "will fail soon, unless the owner logs in again to renew their user groups",
            ),
            (
                FindingCode.ALERT_LINES_LATE,
                Severity.WARNING,
                late,
                "matched lines from a wrong clock",
            ),
        ):
            if names:
                subject = counted(len(names), "alert rule")
                examples = f" ({_examples(names)})" if may_name_rules else ""
                text = f"{subject}{examples} {predicate}: see `millstream alert list`"
                yield Finding(code, severity, text, advisory=True)
        for name, error in sorted(self.report.delivery_errors.items()):
            text = f"the delivery of alerts to the destination {as_code(name)} has failed: {error}"
            yield _advice(FindingCode.ALERT_DELIVERY_FAILING, text)
        if error := self.report.history_error:
            yield _advice(
                FindingCode.ALERT_HISTORY_INCOMPLETE, f"the alert history lacks events: {error}"
            )


def ownerless_rules(rules: Mapping[str, AlertRuleRecord]) -> list[str]:
    """Return the names of the rules of anonymous clients and of deleted users."""
    return [name for name, record in rules.items() if not record.owner.user]


def _examples(names: Sequence[str]) -> str:
    return listed_as_code(names[:_NAMED_MAX]) + (", …" if len(names) > _NAMED_MAX else "")


def _advice(code: FindingCode, text: str) -> Finding:
    return Finding(code, Severity.WARNING, text, advisory=True)
