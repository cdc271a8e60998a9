"""The public ``AlertService``."""

import asyncio
from collections.abc import Iterable
from contextlib import suppress
from typing import Any

from millstream.shared.alert_kinds import is_observing
from millstream.v1 import alert_service_pb2 as pb
from millstream_metadata.catalog import StoredDestination
from millstream_metadata.image import Image
from millstream_metadata.security.principals import check_text, principal_text
from millstream_protocol.errors import Reason, ServiceError
from millstream_protocol.v1.controller_service_pb2 import AlterSecurity, ExecuteRequest
from millstream_protocol.v1.metadata_command_pb2 import AlertRuleRecord
from millstream_server.alerts.evaluator.evaluation import AlertEvaluator
from millstream_server.alerts.kinds import selection_of, selection_of_event, watches_lines
from millstream_server.alerts.owners import owner_of, owner_of_event
from millstream_server.alerts.permissions import RulePermissions, names_group
from millstream_server.alerts.serving.applying import apply_alerts
from millstream_server.alerts.serving.destinations import Destinations
from millstream_server.alerts.serving.rules import Rules
from millstream_server.alerts.serving.validation import (
    DAY_MS,
    check_forgettable,
    check_testable,
    checked_rule,
    time_range,
)
from millstream_server.catalog.items import delete_item
from millstream_server.catalog.names import invalid, printable_name
from millstream_server.catalog.store import CatalogStore, CatalogTransaction
from millstream_server.cluster.topic_scope import Scope, names_topic
from millstream_server.runtime.rpc.access import (
    ANY_TOPIC,
    CLUSTER,
    Operation,
    Resource,
    always,
    groups,
    topics,
)
from millstream_server.runtime.rpc.account import REQUESTS, SEARCH_TIME
from millstream_server.runtime.rpc.audit import Audit, Names, listed
from millstream_server.runtime.rpc.callers import Caller
from millstream_server.runtime.rpc.rows import MethodRow, ServiceRows
from millstream_server.security.serving.provider_users import confirmation

_MUTE_MS_MAX = 366 * DAY_MS
_TESTED_MS_MAX = 366 * DAY_MS
_FIELD_CHECK_S = 2.0
_EVENTS = 100
_EVENTS_MAX = 10_000
_REQUEST_BYTES_MAX = 2 * 1024 * 1024


class AlertServicer:
    """Checks requests and permissions. ``AlertEvaluator`` supplies states, tests and history."""

    def __init__(self, store: CatalogStore, evaluation: AlertEvaluator) -> None:
        self._store = store
        self._evaluation = evaluation
        self._clock = store.clock

    async def apply(self, request: pb.ApplyAlertsRequest, caller: Caller) -> pb.ApplyAlertsResponse:
        """Create, replace and prune rules and destinations."""

        async def plan(transaction: CatalogTransaction) -> pb.ApplyAlertsResponse:
            response = await apply_alerts(transaction, request)
            pruned = listed(transaction.change.removed_rules)
            names = listed(destination.name for destination in response.destinations)
            caller.add_to_audit({"destinations": names, "pruned": pruned})
            if (request.rules or request.HasField("recommended")) and not request.validate_only:
                await self._store_groups(caller, transaction.image, transaction.now_ms)
            return response

        response = await self._store.change(plan, caller, validate_only=request.validate_only)
        # The change is committed. If this check fails, the rule's status has the warnings later.
        with suppress(ServiceError, TimeoutError):
            async with asyncio.timeout(_FIELD_CHECK_S):
                for rule, outcome in zip(request.rules, response.rules, strict=False):
                    if outcome.action != pb.ALERT_ACTION_UNCHANGED:
                        found = await self._evaluation.likely_mistakes(checked_rule(rule), caller)
                        outcome.warnings[:] = list(dict.fromkeys([*outcome.warnings, *found]))
        return response

    async def _store_groups(self, caller: Caller, image: Image, now_ms: int) -> None:
        """Store the user groups in the caller's JWT, with which the caller's rules search."""
        login = caller.login
        if login is None or login.method != "jwt" or login.omits_groups:
            return
        if not owner_of(caller, image.security).is_provider_user:
            return
        authorizer = self._store.authorizer
        lifetime_ms = authorizer.groups_lifetime_ms
        change = confirmation(
            image.security,
            login.user,
            login.groups,
            login.issued_at_ms,
            now_ms,
            lifetime_ms,
            reached_ms=self._clock.timeline().reached_ms,
        )
        if change.ByteSize():
            write = ExecuteRequest(alter_security=AlterSecurity(change=change))
            await authorizer.plane.execute(write, caller=caller)

    async def delete_rule(
        self, request: pb.DeleteAlertRuleRequest, caller: Caller
    ) -> pb.DeleteAlertRuleResponse:
        """Delete a rule."""
        await delete_item(self._store, Rules, request.name, request.revision, caller)
        return pb.DeleteAlertRuleResponse()

    async def mute_rule(
        self, request: pb.MuteAlertRuleRequest, caller: Caller
    ) -> pb.MuteAlertRuleResponse:
        """Mute or unmute a rule. An edit keeps the mute, so the revision stays the same."""
        if request.duration_ms > _MUTE_MS_MAX:
            raise invalid("a rule can be muted for at most a year")
        check_text("the reason", request.reason)

        async def plan(transaction: CatalogTransaction) -> pb.MuteAlertRuleResponse:
            record = transaction.change.rules.add()
            record.CopyFrom(Rules(transaction).editable(request.name, request.revision))
            until_ms = request.duration_ms and self._clock.wall_ms() + request.duration_ms
            record.muted_until_ms = until_ms
            record.mute_reason = request.reason
            return pb.MuteAlertRuleResponse(muted_until_ms=until_ms)

        return await self._store.change(plan, caller)

    async def forget_groups(
        self, request: pb.ForgetAlertGroupsRequest, caller: Caller
    ) -> pb.ForgetAlertGroupsResponse:
        """Make a rule forget groups. The result shows whether a group exists, so an
        administrator must also be allowed to read the rule's topics, as for an edit."""
        transaction = await self._store.read(caller)
        record = Rules(transaction).editable(request.name, 0)
        permissions = transaction.permissions
        owner = principal_text(record.owner.user)
        if not RulePermissions(permissions).may_see_results(owner, selection_of(record.rule)):
            raise ServiceError(
                Reason.PERMISSION_DENIED,
                f"{permissions.principal} may not read all topics of the rule {request.name}",
            )
        check_forgettable(record.rule, request.group)
        count = await self._evaluation.forget_groups(record, request.group)
        if not count:
            raise ServiceError(
                Reason.UNKNOWN_RESOURCE,
                f"the rule {request.name} expects no such group; "
                f"`millstream alert describe {request.name}` lists the silent ones",
            )
        return pb.ForgetAlertGroupsResponse(forgotten_total=count)

    async def list_alerts(
        self, request: pb.ListAlertsRequest, caller: Caller
    ) -> pb.ListAlertsResponse:
        """Return the visible rules with their states."""
        before = (await self._store.newest_image()).catalog.rules
        statuses = await self._evaluation.statuses()
        transaction = self._store.begin(caller, self._store.authorizer.plane.image)
        rules = Rules(transaction)
        if request.name:
            records = [rules.visible(request.name)]
        else:
            records = [record async for record in rules.listed()]
        permissions = RulePermissions(transaction.permissions)
        response = pb.ListAlertsResponse()
        for record in records:
            name = record.rule.name
            # If the rule was replaced meanwhile, the status may be that of other topics.
            is_same = name in before and before[name].updated_ms == record.updated_ms
            status = statuses.get(name) if is_same else None
            alert = _alert(record, status, permissions, transaction.now_ms)
            alert.revision = rules.revision(name)
            response.alerts.append(alert)
        return response

    async def test_rule(
        self, request: pb.TestAlertRuleRequest, caller: Caller
    ) -> pb.TestAlertRuleResponse:
        """Evaluate a rule on past lines, with the permissions of the caller."""
        image = await self._store.newest_image()
        if request.HasField("rule"):
            rule = checked_rule(request.rule)
            check_testable(rule)
        elif request.name:
            rule = Rules(self._store.begin(caller, image)).visible(request.name).rule
            check_testable(rule)
            await caller.access.check(_searched([rule]))
        else:
            raise invalid("set either a name or a rule")
        now_ms = self._clock.wall_ms()
        since_ms, until_ms = time_range(request.since, request.until, now_ms)
        until_ms = now_ms if until_ms is None else min(until_ms, now_ms)
        since_ms = until_ms - DAY_MS if since_ms is None else since_ms
        if not 0 < until_ms - since_ms <= _TESTED_MS_MAX:
            raise invalid("the period of a test must begin in the past, and last at most a year")
        scope = Scope(rule.topics, self._store.log_topics, caller.access)
        scope.check(image, principal_text(caller.principal), with_patterns=not scope.topics(image))
        return await self._evaluation.backtest(rule, since_ms, until_ms, caller)

    async def list_history(
        self, request: pb.ListAlertHistoryRequest, caller: Caller
    ) -> pb.ListAlertHistoryResponse:
        """Return the newest visible events."""
        limit = request.limit or _EVENTS
        if limit > _EVENTS_MAX:
            raise invalid(f"limit: at most {_EVENTS_MAX} events can be returned")
        since_ms, _ = time_range(request.since, "", self._clock.wall_ms())
        transaction = await self._store.read(caller)
        permissions = RulePermissions(transaction.permissions)

        def is_visible(event: pb.AlertEvent) -> bool:
            return request.name in ("", event.rule) and permissions.may_see_results(
                owner_of_event(event, transaction.image.catalog), selection_of_event(event)
            )

        events = await self._evaluation.history(is_visible, since_ms or 0, limit + 1, caller)
        return pb.ListAlertHistoryResponse(events=events[:limit], limit_reached=len(events) > limit)

    async def list_destinations(
        self, request: pb.ListAlertDestinationsRequest, caller: Caller
    ) -> pb.ListAlertDestinationsResponse:
        """Return all destinations, without their secrets. The call needs no permission, so only
        administrators get the addresses and templates."""
        destinations = Destinations(await self._store.read(caller))
        response = pb.ListAlertDestinationsResponse()
        is_admin = destinations.transaction.permissions.is_admin
        async for known in destinations.listed():
            name = known.name
            visible = known.without_secrets() if is_admin else StoredDestination(name, known.kind)
            response.destinations.append(visible.message())
            response.revisions[name] = destinations.revision(name)
        return response

    async def delete_destination(
        self, request: pb.DeleteAlertDestinationRequest, caller: Caller
    ) -> pb.DeleteAlertDestinationResponse:
        """Delete a destination that no rule uses."""
        await delete_item(self._store, Destinations, request.name, request.revision, caller)
        return pb.DeleteAlertDestinationResponse()

    async def test_destination(
        self, request: pb.TestAlertDestinationRequest, caller: Caller
    ) -> pb.TestAlertDestinationResponse:
        """Send a test notification from this broker."""
        destination = Destinations(await self._store.read(caller)).visible(request.name)
        return pb.TestAlertDestinationResponse(error=await self._evaluation.send_test(destination))


def _alert(
    record: AlertRuleRecord,
    status: pb.AlertStatus | None,
    permissions: RulePermissions,
    now_ms: int,
) -> pb.Alert:
    owner = principal_text(record.owner.user)
    selection = selection_of(record.rule)
    is_muted = record.muted_until_ms > now_ms
    if status is None:
        status = pb.AlertStatus(state=pb.ALERT_STATE_UNKNOWN, error="the rule has just changed")
    elif not permissions.may_see_results(owner, selection):
        hidden = "topics that you may not read"
        if not watches_lines(record.rule):
            hidden = "groups or topics that you may not see"
        status = pb.AlertStatus(
            state=status.state,
            since_ms=status.since_ms,
            evaluated_ms=status.evaluated_ms,
            delivery_error=status.delivery_error,
            warnings=[f"The details are hidden: the rule can select {hidden}."],
        )
    return pb.Alert(
        rule=record.rule,
        owner=owner,
        source=record.source,
        created_ms=record.created_ms,
        updated_ms=record.updated_ms,
        muted_until_ms=record.muted_until_ms if is_muted else 0,
        mute_reason=record.mute_reason if is_muted else "",
        status=status,
        editable=permissions.may_change(owner, selection),
    )


def _searched(rules: Iterable[pb.AlertRule]) -> list[Resource]:
    named = topics(name for rule in rules for name in rule.topics if names_topic(name))
    return [*named, ANY_TOPIC]


def _applied(request: pb.ApplyAlertsRequest) -> list[Resource]:
    cluster = [CLUSTER._replace(operation=Operation.ALTER)] if request.destinations else []
    # A rule of an invalid kind needs the same permissions as one on lines.
    observing = [rule for rule in request.rules if is_observing(rule.kind)]
    searching = [rule for rule in request.rules if not is_observing(rule.kind)]
    named = [
        *topics(name for rule in observing for name in filter(names_topic, rule.topics)),
        *groups(name for rule in observing for name in filter(names_group, rule.group_ids)),
    ]
    if request.HasField("recommended") or any(
        rule.kind == pb.ALERT_KIND_HEALTH for rule in observing
    ):
        named.append(CLUSTER)
    described = [resource._replace(operation=Operation.DESCRIBE) for resource in named]
    return [*cluster, *described, *_searched(searching)]


def _applied_names(request: pb.ApplyAlertsRequest, names: Names) -> dict[str, Any]:
    return {
        "rules": listed(printable_name(rule.name) for rule in request.rules),
        "take_ownership": request.take_ownership,
        **({"recommended": True} if request.HasField("recommended") else {}),
    }


def _muted(request: pb.MuteAlertRuleRequest, names: Names) -> dict[str, Any]:
    return {"rule": printable_name(request.name), "duration_ms": request.duration_ms}


def _named(key: str) -> Audit:
    return Audit(details=lambda request, _: {key: printable_name(request.name)})


_READER = Operation.READ, always(ANY_TOPIC)
_ADMIN = Operation.ALTER, always(CLUSTER), _named("destination")

ALERT_SERVICE = ServiceRows(
    pb.DESCRIPTOR.services_by_name["AlertService"],
    MethodRow(
        "ApplyAlerts",
        AlertServicer.apply,
        Operation.READ,
        _applied,
        Audit(details=_applied_names),
        quotas=(REQUESTS, SEARCH_TIME),
        request_bytes_max=_REQUEST_BYTES_MAX,
    ),
    MethodRow("DeleteAlertRule", AlertServicer.delete_rule, *_READER, _named("rule")),
    MethodRow("MuteAlertRule", AlertServicer.mute_rule, *_READER, Audit(details=_muted)),
    MethodRow("ForgetAlertGroups", AlertServicer.forget_groups, *_READER, _named("rule")),
    MethodRow("ListAlerts", AlertServicer.list_alerts, *_READER),
    MethodRow(
        "TestAlertRule",
        AlertServicer.test_rule,
        Operation.READ,
        lambda request: _searched([request.rule]),
        quotas=(REQUESTS, SEARCH_TIME),
        request_bytes_max=_REQUEST_BYTES_MAX,
    ),
    MethodRow("ListAlertHistory", AlertServicer.list_history, *_READER),
    MethodRow("ListAlertDestinations", AlertServicer.list_destinations, Operation.NONE, always()),
    MethodRow("DeleteAlertDestination", AlertServicer.delete_destination, *_ADMIN),
    MethodRow("TestAlertDestination", AlertServicer.test_destination, *_ADMIN),
)
