"""The hook through which a leader has its appends rewritten. ``policies`` implements it."""

from collections.abc import Callable, Container
from typing import Protocol

from millstream_metadata.image import Image
from millstream_protocol.errors import ServiceError
from millstream_server.broker.state.appends import Append
from millstream_server.cluster.health_rules import Finding


class AppendRewriting(Protocol):
    """Masks, drops and samples the records of appends."""

    #: The topics that have policies. This is an attribute, so that other topics pay for no call.
    topic_ids: Container[bytes]

    def may_change(self, append: Append) -> bool:
        """False if the topic's policies certainly leave the validated batches as they are."""

    def rewrite(self, append: Append, done: Callable[[ServiceError | None], None]) -> None:
        """Replace the validated batches of an append, and then call ``done``. The appends are
        completed in the order of these calls."""

    async def findings(self, may_describe: Callable[[str], bool]) -> list[Finding]:
        """Report the policies that are dropping errors on any broker, in the accepted topics."""

    def definition_findings(
        self, image: Image, may_describe: Callable[[str], bool]
    ) -> list[Finding]:
        """Report the problems of the stored policies that need no counts."""
