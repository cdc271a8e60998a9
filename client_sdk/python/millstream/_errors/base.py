"""The base class of every error of this package; the tree is in ``_errors``."""

from typing import Any, Protocol


class MillstreamError(Exception):
    """Base of all errors of this package.

    Attributes:
        code: Name of the reason, for example ``"UNKNOWN_TOPIC"``.
        retriable: The same call may succeed later.
        refresh_metadata: It may succeed with newer metadata.
        indeterminate: The change may have happened, or may still happen.
        fatal: This client can no longer be used; create a new one.
        abortable: The transaction cannot commit, but the producer can continue after an abort.
        details: More information from the server, by name. If a node never answered at the address
            it advertises: ``node_id`` and ``advertised_address``.
        retry_after_ms: How long the server asks you to wait before a retry; 0: it does not say.
        failures: For calls with several items: the error of every item that failed.
    """

    code: str = "UNSPECIFIED"
    retriable: bool = False
    refresh_metadata: bool = False
    indeterminate: bool = False
    fatal: bool = False
    abortable: bool = False

    def __init__(
        self,
        message: str = "",
        *,
        indeterminate: bool | None = None,
        details: dict[str, str] | None = None,
        retry_after_ms: int = 0,
    ) -> None:
        super().__init__(message)
        self.message = message
        self.details = details or {}
        self.retry_after_ms = retry_after_ms
        self.failures: dict[Any, MillstreamError] = {}
        if indeterminate is not None:
            self.indeterminate = indeterminate

    def __str__(self) -> str:
        return f"{self.code}: {self.message}" if self.message else self.code


class MakeError(Protocol):
    """Creates the error of a partial result from its reason, message and retry advice."""

    def __call__(self, number: int, message: str = "", retry: int = 0) -> MillstreamError:
        """Create the error."""
