"""Finds the denials that protect nothing, which earlier releases have accepted. No I/O."""

from collections.abc import Iterable, Iterator

from millstream.shared.wording import counted
from millstream.v1.security_service_pb2 import ACL_PERMISSION_DENY
from millstream_metadata.security.acls import acl_text, names_impossible_topic
from millstream_metadata.security_state import Acl
from millstream_server.cluster.health_rules import Finding, FindingCode, Severity


def acl_findings(acls: Iterable[Acl]) -> Iterator[Finding]:
    """Yield a warning if denials have a name that no topic can have."""
    denials = (acl for acl in acls if acl.permission == ACL_PERMISSION_DENY)
    if useless := sorted(filter(names_impossible_topic, denials)):
        text = (
            f"{counted(len(useless), 'denial matches', 'denials match')} no possible topic "
            f"({acl_text(useless[0])}): add one for each topic with `millstream acl deny`, and "
            "then run `millstream acl delete`"
        )
        yield Finding(FindingCode.DENIAL_MATCHES_NOTHING, Severity.WARNING, text, advisory=True)
