"""Parsers for the fleet. They add fields, but change the answer to none of the questions."""

from millstream import Parser

COMBINED = (
    '$remote_addr - $remote_user [$time_local] "$request" $status $body_bytes_sent '
    '"$http_referer" "$http_user_agent"'
)
_INGRESS = (
    f"{COMBINED} $request_length $request_time [$proxy_upstream_name] "
    "[$proxy_alternative_upstream_name] $upstream_addr $upstream_response_length "
    "$upstream_response_time $upstream_status $req_id"
)
PYTHON = "%(asctime)s %(levelname)s %(name)s: %(message)s"
LOGBACK = (
    "%d{yyyy-MM-dd'T'HH:mm:ss.SSSXXX} %5p %X{pid} --- [%t] [%X{traceId}-%X{spanId}] %logger : %m%n"
)
_SPRING = "<time> <level> <pid> --- [<thread>] [<_>] <logger> : <message>"
_UNUSED = "<time>|<level>|<order>|<message>"
# These parsers match almost half of the fleet's lines.
_MATCHING = (
    Parser("ingress", where="service=ingress", nginx=_INGRESS),
    Parser("storefront", where="service=storefront", python=PYTHON),
    Parser("catalog", where="service=catalog", pattern=_SPRING),
    Parser("assets", where="service=assets", nginx=COMBINED),
    Parser("mailer", where="service=mailer", python=PYTHON),
    Parser("ledger", where="service=ledger", pattern=_SPRING),
)
_UNMATCHED_SERVICES = ("sessions", "kubelet", "search", "sshd", "users-db", "audit")


def fleet_parsers(parser_count: int) -> list[Parser]:
    """Return parsers that match, then some that match no line, and then some of absent services."""
    absent = [f"retired-{number}" for number in range(parser_count)]
    others = [
        Parser(service, where=f"service={service}", pattern=_UNUSED, levels={"E": "error"})
        for service in (*_UNMATCHED_SERVICES, *absent)
    ]
    return [*_MATCHING, *others][:parser_count]
