"""Admin operations on alerts and saved searches."""

from collections.abc import Iterable, Mapping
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
from millstream._admin.catalog_calls import call_for, known_revisions
from millstream._admin.operation import Operation
from millstream._client.moments import Time, received_time_text, time_text
from millstream._errors import IncompleteSearchError, InvalidRequestError
from millstream.v1 import alert_service_pb2 as pb
from millstream.v1 import saved_search_service_pb2 as saved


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
    rule_revisions = known_revisions(rule_revisions)
    destination_revisions = known_revisions(destination_revisions)
    is_conditional = create_only or rule_revisions or destination_revisions
    response = await call_for(
        operation,
        methods.APPLY_ONCE if is_conditional else methods.APPLY,
        rules=list(map(messages.rule_message, rules)),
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
    response = await call_for(
        operation,
        methods.APPLY,
        recommended=messages.build(pb.RecommendedAlertRules, destinations=names),
        destinations=list(map(messages.destination_message, destinations)),
        validate_only=validate_only,
    )
    return messages.changes_of(response)


async def list_alerts(operation: Operation) -> list[AlertInfo]:
    """Return the rules that the client may see with their states, sorted by name."""
    return list(map(messages.info_of, (await call_for(operation, methods.LIST)).alerts))


async def describe_alert(operation: Operation, name: str) -> AlertInfo:
    """Return a rule with its state."""
    if not name:
        raise InvalidRequestError("the name of the rule is empty")
    return messages.info_of((await call_for(operation, methods.LIST, name=name)).alerts[0])


async def test_alert(
    operation: Operation,
    rule: AlertRule | str,
    since: Time | None,
    until: Time | None,
    *,
    allow_partial: bool,
) -> AlertBacktest:
    """Report when a rule, or the stored rule with this name, would have fired."""
    subject: dict[str, str | pb.AlertRule]
    if isinstance(rule, str):
        subject = {"name": rule}
    else:
        subject = {"rule": messages.rule_message(rule)}
    period = {"since": time_text("since", since), "until": time_text("until", until)}
    result = messages.backtest_of(await call_for(operation, methods.TEST, **subject, **period))
    if result.is_incomplete and not allow_partial:
        reasons = " ".join(result.warnings)
        raise IncompleteSearchError(f"{reasons} To accept that, pass allow_partial=True")
    return result


async def mute_alert(
    operation: Operation, name: str, duration_ms: int, reason: str, revision: int
) -> int:
    """Suppress the notifications of a rule, and return the time at which the mute expires."""
    if not duration_ms:
        raise InvalidRequestError("the duration of a mute must be greater than 0")
    muted = await call_for(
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
    await call_for(operation, methods.MUTE, name=name, revision=revision)


async def forget_alert_groups(operation: Operation, name: str, group: Mapping[str, str]) -> int:
    """Make a rule stop expecting the groups that have these values, and return their number."""
    response = await call_for(operation, methods.FORGET_GROUPS, name=name, group=group)
    return response.forgotten_total


async def delete_alert(operation: Operation, name: str, revision: int) -> None:
    """Delete a rule."""
    await call_for(operation, methods.DELETE, name=name, revision=revision)


async def list_alert_history(
    operation: Operation, name: str, since: Time | None, limit: int
) -> list[AlertEvent]:
    """Return the events of one rule or of all rules, newest first."""
    if not limit:
        raise InvalidRequestError("limit must be at least 1")
    response = await call_for(
        operation,
        methods.LIST_HISTORY,
        name=name,
        since=time_text("since", since),
        limit=limit,
    )
    return list(map(messages.event_of, response.events))


async def list_alert_destinations(operation: Operation) -> list[AlertDestination]:
    """Return the destinations without their URLs and headers, sorted by name."""
    response = await call_for(operation, methods.LIST_DESTINATIONS)
    return [
        messages.destination_of(message, response.revisions[message.name])
        for message in response.destinations
    ]


async def test_alert_destination(operation: Operation, name: str) -> str | None:
    """Send a test notification."""
    return (await call_for(operation, methods.TEST_DESTINATION, name=name)).error or None


async def delete_alert_destination(operation: Operation, name: str, revision: int) -> None:
    """Delete a destination."""
    await call_for(operation, methods.DELETE_DESTINATION, name=name, revision=revision)


async def save_search(
    operation: Operation, search: SavedSearch, replace: bool, revision: int
) -> None:
    """Store a search, which the console then lists."""
    message = messages.build(saved.SavedSearch, **_search_values(search))
    await call_for(
        operation, methods.SAVE_SEARCH, search=message, replace=replace, revision=revision
    )


async def list_saved_searches(operation: Operation) -> list[SavedSearch]:
    """Return the saved searches that the client may see, sorted by name."""
    response = await call_for(operation, methods.LIST_SEARCHES)
    for search in response.searches:
        search.since = received_time_text(search.since)
        search.until = received_time_text(search.until)
    return [
        SavedSearch(**_search_values(search), revision=response.revisions[search.name])
        for search in response.searches
    ]


async def delete_saved_search(operation: Operation, name: str, revision: int) -> None:
    """Delete a saved search."""
    await call_for(operation, methods.DELETE_SEARCH, name=name, revision=revision)


def _search_values(search: SavedSearch | saved.SavedSearch) -> dict[str, Any]:
    names = (field.name for field in fields(SavedSearch) if field.name != "revision")
    return {name: getattr(search, name) for name in names}
