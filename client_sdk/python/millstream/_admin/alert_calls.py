"""The methods of ``AsyncAdmin`` for alerts and saved searches."""

from abc import ABC, abstractmethod
from collections.abc import Iterable
from dataclasses import asdict, fields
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
from millstream._admin.operation import Operation
from millstream._client.methods import Method, Q, R
from millstream._errors import InvalidRequestError, QuerySyntaxError, UnsupportedError
from millstream._search.request import Time, time_text
from millstream.v1 import saved_search_service_pb2 as saved


class AlertCalls(ABC):
    """A method that takes the name of a stored item raises UnknownResourceError if it does not
    exist. Creations and deletions are not retried after an indeterminate error."""

    @abstractmethod
    def _operation(self, timeout: float | None = None) -> Operation:
        """Begin an operation that times out after ``timeout`` seconds, or after the default."""

    async def create_alert(
        self,
        rule: AlertRule,
        *,
        webhook: str | None = None,
        slack: str | None = None,
        alertmanager: str | None = None,
    ) -> list[AlertChange]:
        """Create a rule, which searches with the permissions of this client's user.

        An administrator may also pass URLs to notify. Each one creates or reuses a destination.
        Raises ResourceAlreadyExistsError, QuerySyntaxError or InvalidRequestError.
        """
        urls = {"webhook": webhook, "slack": slack, "alertmanager": alertmanager}
        destinations = [
            AlertDestination("", kind, url) for kind, url in urls.items() if url is not None
        ]
        return await self.apply_alerts([rule], destinations, create_only=True)

    async def apply_alerts(
        self,
        rules: Iterable[AlertRule] = (),
        destinations: Iterable[AlertDestination] = (),
        *,
        source: str = "",
        prune: bool = False,
        take_ownership: bool = False,
        create_only: bool = False,
        validate_only: bool = False,
    ) -> list[AlertChange]:
        """Create and replace rules and destinations atomically, and return the outcome for each.

        Only administrators may pass destinations. One without a name is added to all ``rules``.
        A replaced rule keeps its mute, and its owner unless ``take_ownership`` is set. ``prune``
        deletes your other rules that were created with the same ``source``, such as a file's name.
        """
        response = await self._call(
            methods.CREATE if create_only else methods.APPLY,
            rules=list(map(messages.rule_message, rules)),
            destinations=list(map(messages.destination_message, destinations)),
            source=source,
            prune=prune,
            take_ownership=take_ownership,
            create_only=create_only,
            validate_only=validate_only,
        )
        return messages.changes_of(response)

    async def list_alerts(self) -> list[AlertInfo]:
        """Return the rules that you may see with their states, sorted by name."""
        return list(map(messages.info_of, (await self._call(methods.LIST)).alerts))

    async def describe_alert(self, name: str) -> AlertInfo:
        """Return a rule with its state."""
        if not name:
            raise InvalidRequestError("the name of the rule is empty")
        return messages.info_of((await self._call(methods.LIST, name=name)).alerts[0])

    async def test_alert(
        self,
        rule: AlertRule | str,
        *,
        since: Time | None = None,
        until: Time | None = None,
        timeout: float | None = None,
    ) -> AlertBacktest:
        """Report when a rule, or the stored rule with this name, would have fired.

        The default period is the last day. The test notifies nobody. For a test of many lines,
        raise both ``timeout``, in seconds, and the setting request.timeout.ms.
        """
        subject = {"name": rule} if isinstance(rule, str) else {"rule": messages.rule_message(rule)}
        period = {"since": time_text("since", since), "until": time_text("until", until)}
        return messages.backtest_of(await self._call(methods.TEST, timeout, **subject, **period))

    async def mute_alert(self, name: str, duration_ms: int, *, reason: str = "") -> int:
        """Suppress the notifications of a rule, and return the time at which the mute expires."""
        if not duration_ms:
            raise InvalidRequestError("the duration of a mute must be greater than 0")
        muted = await self._call(methods.MUTE, name=name, duration_ms=duration_ms, reason=reason)
        return muted.muted_until_ms

    async def unmute_alert(self, name: str) -> None:
        """Let a rule notify again."""
        await self._call(methods.MUTE, name=name)

    async def delete_alert(self, name: str) -> None:
        """Delete a rule. Its history and its destinations remain."""
        await self._call(methods.DELETE, name=name)

    async def list_alert_history(
        self, name: str = "", *, since: Time | None = None, limit: int = 100
    ) -> list[AlertEvent]:
        """Return the events of one rule or of all rules, newest first. ``limit`` can be 10,000."""
        if not limit:
            raise InvalidRequestError("limit must be at least 1")
        response = await self._call(
            methods.LIST_HISTORY, name=name, since=time_text("since", since), limit=limit
        )
        return list(map(messages.event_of, response.events))

    async def list_alert_destinations(self) -> list[AlertDestination]:
        """Return the destinations without their URLs, sorted by name."""
        response = await self._call(methods.LIST_DESTINATIONS)
        return list(map(messages.destination_of, response.destinations))

    async def test_alert_destination(self, name: str) -> str | None:
        """Send a test notification. Return None if it was delivered, and otherwise the reason."""
        return (await self._call(methods.TEST_DESTINATION, name=name)).error or None

    async def delete_alert_destination(self, name: str) -> None:
        """Delete a destination. Raises InvalidRequestError while a rule uses it."""
        await self._call(methods.DELETE_DESTINATION, name=name)

    async def save_search(self, search: SavedSearch, *, replace: bool = False) -> None:
        """Store a search, which the console then lists. Raises ResourceAlreadyExistsError."""
        message = messages.build(saved.SavedSearch, **asdict(search))
        await self._call(methods.SAVE_SEARCH, search=message, replace=replace)

    async def list_saved_searches(self) -> list[SavedSearch]:
        """Return the saved searches that you may see, sorted by name."""
        names = [field.name for field in fields(SavedSearch)]
        return [
            SavedSearch(**{name: getattr(search, name) for name in names})
            for search in (await self._call(methods.LIST_SEARCHES)).searches
        ]

    async def delete_saved_search(self, name: str) -> None:
        """Delete a saved search."""
        await self._call(methods.DELETE_SEARCH, name=name)

    async def _call(
        self, method: Method[Q, R], timeout: float | None = None, /, **values: Any
    ) -> R:
        request = messages.build(method.request, **values)
        try:
            return await self._operation(timeout).call(method, request)
        except InvalidRequestError as error:
            if "position" not in error.details:
                raise
            raise QuerySyntaxError(error.message, details=error.details) from None
        except UnsupportedError as error:
            if "retry" in error.details:  # a node that has the service explains the problem itself
                raise
            raise UnsupportedError(
                "alerts and saved searches need brokers that are newer than version 0.3.0 "
                f"({error.message})"
            ) from None
