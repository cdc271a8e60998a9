"""Admin operations on alerts and saved searches."""

from collections.abc import Iterable, Mapping
from contextlib import suppress
from copy import deepcopy
from dataclasses import fields
from typing import Any

from millstream._admin.alerts import messages, methods
from millstream._admin.alerts.types import (
    AlertBacktest,
    AlertChange,
    AlertDestination,
    AlertEvent,
    AlertInfo,
    AlertRule,
    SavedSearch,
)
from millstream._admin.catalog_calls import Feature, call_for, known_revisions
from millstream._admin.operation import Operation
from millstream._admin.quorum import WITHOUT_DURATION, check_positions, describe_quorum
from millstream._client.moments import Time, time_text
from millstream._errors import (
    InvalidRequestError,
    PermissionDeniedError,
    UnsupportedError,
)
from millstream._search.newer_terms import has_derived_fields, has_duration
from millstream.shared.alert_kinds import is_observing
from millstream.shared.rpc_method import Method
from millstream.v1 import alert_service_pb2 as pb
from millstream.v1 import saved_search_service_pb2 as saved

_ALERTS = Feature("alerts and saved searches", "0.3.0")
_FORGETTING = Feature("requests to forget a group", "0.5.0")
# How an older broker rejects a change that has a newer field, and a rule of a newer kind.
_UNKNOWN_FIELD = "does not know field"
_UNKNOWN_KIND = ("the kind must be a threshold", "name at least one topic or pattern")
# The metadata versions that have alerts, but no derived fields.
_WITHOUT_DERIVED_FIELDS = range(7, 11)


async def apply_alerts(
    operation: Operation,
    rules: Iterable[AlertRule],
    destinations: Iterable[AlertDestination],
    *,
    source: str,
    prune: bool,
    take_ownership: bool,
    create_only: bool,
    validate_only: bool,
    rule_revisions: Mapping[str, int] | None,
    destination_revisions: Mapping[str, int] | None,
) -> list[AlertChange]:
    """Create and replace rules and destinations atomically, and return the outcome for each."""
    rule_messages = list(map(messages.rule_message, rules))
    await _check_derived_fields(operation, rule_messages)
    rule_revisions = known_revisions(rule_revisions)
    destination_revisions = known_revisions(destination_revisions)
    is_conditional = create_only or rule_revisions or destination_revisions
    response = await _apply(
        operation,
        methods.APPLY_ONCE if is_conditional else methods.APPLY,
        rules=rule_messages,
        destinations=list(map(messages.destination_message, destinations)),
        source=source,
        prune=prune,
        take_ownership=take_ownership,
        create_only=create_only,
        validate_only=validate_only,
        rule_revisions=rule_revisions,
        destination_revisions=destination_revisions,
    )
    return messages.changes_of(response)


async def create_recommended_alerts(
    operation: Operation,
    to: Iterable[str],
    destinations: Iterable[AlertDestination],
    *,
    validate_only: bool,
) -> list[AlertChange]:
    """Create the recommended rules that are missing, and add destinations to all of them."""
    names = [to] if isinstance(to, str) else list(to)
    response = await _apply(
        operation,
        methods.APPLY,
        recommended=messages.build(pb.RecommendedAlertRules, destinations=names),
        destinations=list(map(messages.destination_message, destinations)),
        validate_only=validate_only,
    )
    return messages.changes_of(response)


async def list_alerts(operation: Operation) -> list[AlertInfo]:
    """Return the rules that the client may see with their states, sorted by name."""
    return list(map(messages.info_of, (await call_for(_ALERTS, operation, methods.LIST)).alerts))


async def describe_alert(operation: Operation, name: str) -> AlertInfo:
    """Return a rule with its state."""
    if not name:
        raise InvalidRequestError("the name of the rule is empty")
    return messages.info_of((await call_for(_ALERTS, operation, methods.LIST, name=name)).alerts[0])


async def test_alert(
    operation: Operation, rule: AlertRule | str, since: Time | None, until: Time | None
) -> AlertBacktest:
    """Report when a rule, or the stored rule with this name, would have fired."""
    subject: dict[str, str | pb.AlertRule]
    if isinstance(rule, str):
        subject = {"name": rule}
    else:
        message = messages.rule_message(rule)
        await _check_derived_fields(operation, [message])
        if message.for_ms or message.keep_firing_ms:
            await _check_delays_are_understood(operation, message)
        subject = {"rule": message}
    period = {"since": time_text("since", since), "until": time_text("until", until)}
    return messages.backtest_of(
        await call_for(_ALERTS, operation, methods.TEST, **subject, **period)
    )


async def mute_alert(
    operation: Operation, name: str, duration_ms: int, reason: str, revision: int
) -> int:
    """Suppress the notifications of a rule, and return the time at which the mute expires."""
    if not duration_ms:
        raise InvalidRequestError("the duration of a mute must be greater than 0")
    muted = await call_for(
        _ALERTS,
        operation,
        methods.MUTE,
        name=name,
        revision=revision,
        duration_ms=duration_ms,
        reason=reason,
    )
    return muted.muted_until_ms


async def unmute_alert(operation: Operation, name: str, revision: int) -> None:
    """Let a rule notify again."""
    await call_for(_ALERTS, operation, methods.MUTE, name=name, revision=revision)


async def forget_alert_groups(operation: Operation, name: str, group: Mapping[str, str]) -> int:
    """Make a silence rule forget the groups that have these values, and return their number."""
    response = await call_for(_FORGETTING, operation, methods.FORGET_GROUPS, name=name, group=group)
    return response.forgotten_total


async def delete_alert(operation: Operation, name: str, revision: int) -> None:
    """Delete a rule."""
    await call_for(_ALERTS, operation, methods.DELETE, name=name, revision=revision)


async def list_alert_history(
    operation: Operation, name: str, since: Time | None, limit: int
) -> list[AlertEvent]:
    """Return the events of one rule or of all rules, newest first."""
    if not limit:
        raise InvalidRequestError("limit must be at least 1")
    response = await call_for(
        _ALERTS,
        operation,
        methods.LIST_HISTORY,
        name=name,
        since=time_text("since", since),
        limit=limit,
    )
    return list(map(messages.event_of, response.events))


async def list_alert_destinations(operation: Operation) -> list[AlertDestination]:
    """Return the destinations without their URLs and headers, sorted by name."""
    response = await call_for(_ALERTS, operation, methods.LIST_DESTINATIONS)
    return [
        messages.destination_of(message, response.revisions[message.name])
        for message in response.destinations
    ]


async def test_alert_destination(operation: Operation, name: str) -> str | None:
    """Send a test notification."""
    return (await call_for(_ALERTS, operation, methods.TEST_DESTINATION, name=name)).error or None


async def delete_alert_destination(operation: Operation, name: str, revision: int) -> None:
    """Delete a destination."""
    await call_for(_ALERTS, operation, methods.DELETE_DESTINATION, name=name, revision=revision)


async def save_search(
    operation: Operation, search: SavedSearch, replace: bool, revision: int
) -> None:
    """Store a search, which the console then lists."""
    message = messages.build(saved.SavedSearch, **_search_values(search))
    await call_for(
        _ALERTS, operation, methods.SAVE_SEARCH, search=message, replace=replace, revision=revision
    )


async def list_saved_searches(operation: Operation) -> list[SavedSearch]:
    """Return the saved searches that the client may see, sorted by name."""
    response = await call_for(_ALERTS, operation, methods.LIST_SEARCHES)
    return [
        SavedSearch(**_search_values(search), revision=response.revisions[search.name])
        for search in response.searches
    ]


async def delete_saved_search(operation: Operation, name: str, revision: int) -> None:
    """Delete a saved search."""
    await call_for(_ALERTS, operation, methods.DELETE_SEARCH, name=name, revision=revision)


def _search_values(search: SavedSearch | saved.SavedSearch) -> dict[str, Any]:
    names = (field.name for field in fields(SavedSearch) if field.name != "revision")
    return {name: getattr(search, name) for name in names}


async def _check_derived_fields(operation: Operation, rules: Iterable[pb.AlertRule]) -> None:
    """Raise UnsupportedError if an older broker could accept a rule and misread it."""
    searches = [(rule.query, [*rule.group_by, rule.statistic]) for rule in rules]
    await check_positions(operation.call, (query for query, _ in searches))
    needs_duration = any(has_duration(*search) for search in searches)
    if not needs_duration and not any(has_derived_fields(*search) for search in searches):
        return
    try:
        quorum = await describe_quorum(operation)
    except PermissionDeniedError:
        return  # Such a broker still warns that no line has the field.
    if needs_duration and quorum.metadata_version in WITHOUT_DURATION:
        raise UnsupportedError(
            "a rule can use @duration_ms only if all nodes are newer than version 0.5.0: upgrade "
            "them, and check their metadata.version.max"
        )
    if quorum.metadata_version in _WITHOUT_DERIVED_FIELDS:
        raise UnsupportedError(
            "a rule can use @route, @bytes or groups by @pattern only if all nodes are newer than "
            "version 0.4.0: upgrade them, and check their metadata.version.max"
        )


async def _apply(
    operation: Operation,
    method: Method[pb.ApplyAlertsRequest, pb.ApplyAlertsResponse],
    /,
    **values: Any,
) -> pb.ApplyAlertsResponse:
    """Send a change. An older broker names a field that it lacks only by its number."""
    kinds = (rule.kind for rule in values.get("rules", ()))
    observes = "recommended" in values or any(map(is_observing, kinds))
    try:
        return await call_for(_ALERTS, operation, method, **values)
    except (UnsupportedError, InvalidRequestError) as error:
        if observes and any(text in error.message for text in (_UNKNOWN_FIELD, *_UNKNOWN_KIND)):
            lacking = "rules on consumers and health need brokers that are newer than version 0.6.0"
        elif _UNKNOWN_FIELD in error.message:
            lacking = (
                "delays, reminders, e-mail and templates need brokers that are newer than version "
                "0.4.0"
            )
        else:
            raise
        raise UnsupportedError(f"{lacking} ({error.message})") from None


async def _check_delays_are_understood(operation: Operation, rule: pb.AlertRule) -> None:
    """Raise UnsupportedError if a broker could test the rule without its delays.

    A broker of version 0.4.0 ignores unknown fields in a test, but rejects them in a change. A
    newer broker rejects the change while the cluster has such a broker. So this validates a change,
    which needs no more permissions than the test.
    """
    draft = deepcopy(rule)
    draft.name = "draft-of-a-test"
    draft.ClearField("destinations")
    # The test itself reports the rule's mistakes.
    with suppress(InvalidRequestError, PermissionDeniedError):
        await _apply(operation, methods.APPLY, rules=[draft], validate_only=True)
