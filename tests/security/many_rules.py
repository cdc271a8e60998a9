"""The ACLs and quotas with which the cost of access control is measured."""

from millstream.v1 import security_service_pb2 as pb
from millstream_server.local_cluster import LocalCluster
from tests.security.secured import acl, administered

_ACL_COUNT = 1000
_USER = "bench"
_GENEROUS = dict.fromkeys(("producer_byte_rate", "consumer_byte_rate", "request_rate"), 1e12)


def restricted_token(cluster: LocalCluster, admin_token: str, prefix: str) -> str:
    """Create 1,000 ACLs and quotas that are never exceeded, and return a token that may use the
    topics with a prefix. Half of the ACLs are for the token's user."""
    acls = [acl(_USER, "ALL", f"topic:{prefix}*")]
    for number in range(1, _ACL_COUNT):
        user = f"user-{number}" if number % 2 else _USER
        topic = f"topic:other-{number}{'*' if number % 3 else ''}"
        acls.append(acl(user, "WRITE" if number % 5 else "READ", topic, deny=not number % 7))
    with administered(cluster, admin_token) as secured:
        secured.add_acls(*acls)
        quotas = pb.AlterQuotasRequest(entity=pb.QuotaEntity(user=_USER), set=_GENEROUS)
        secured.admin.security.AlterQuotas(quotas)
        return str(secured.token(_USER))
