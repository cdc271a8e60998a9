"""The one line of text that gives another machine a server's address, its CA and a token."""

import base64
import json
import zlib
from dataclasses import asdict, dataclass, field

from millstream_server.cli.invocation.failures import UsageError

_PREFIX = "millstream-invitation-"


@dataclass(frozen=True)
class Invitation:
    """All that a client needs to connect and to log in."""

    bootstrap_servers: str
    ca_pem: str
    token: str = field(repr=False)
    #: The only topic that the token can write to, or empty for all log topics.
    topic: str = ""

    def encode(self) -> str:
        """Return one word. Its compression includes a checksum, which detects a partial copy."""
        compressed = zlib.compress(json.dumps(asdict(self)).encode())
        return _PREFIX + base64.urlsafe_b64encode(compressed).decode()

    @classmethod
    def decode(cls, text: str) -> "Invitation":
        """Parse the result of ``encode``, which a terminal may have wrapped. Raises UsageError,
        whose message omits the text because it is a secret."""
        word = "".join(text.split())
        if not word.startswith(_PREFIX):
            raise UsageError(
                f"an invitation begins with {_PREFIX}: `millstream setup invite NAME` on the "
                "server prints one"
            )
        try:
            compressed = base64.urlsafe_b64decode(word.removeprefix(_PREFIX))
            return cls(**json.loads(zlib.decompress(compressed)))
        except ValueError, TypeError, zlib.error:
            raise UsageError("the invitation is incomplete or corrupt: copy all of it") from None


def check_topic(name: str) -> None:
    """Raise UsageError unless the value of --topic is the name of one topic."""
    from millstream_metadata.topics.topic_name import check_topic_name
    from millstream_protocol.errors import ServiceError

    try:
        check_topic_name(name)
    except ServiceError as error:
        raise UsageError(f"--topic: {error}") from None
