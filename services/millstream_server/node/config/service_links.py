"""Recognises environment variables that Kubernetes and Docker set for a service, which are not
configuration.

For a Service called ``millstream-broker`` every container of the namespace gets
``MILLSTREAM_BROKER_SERVICE_HOST``, ``MILLSTREAM_BROKER_PORT=tcp://…`` and more (service links); a
container linked under that name adds its own name and environment.
"""

import re

_BY_NAME = re.compile(
    r".+_(SERVICE_HOST|SERVICE_PORT(_.+)?|PORT_\d+_(TCP|UDP|SCTP)(_.+)?|ENV_.+)", re.DOTALL
)
# Settings could have these names too, so the value must also match.
_BY_VALUE = (
    (re.compile(r".+_PORT", re.DOTALL), re.compile(r"(tcp|udp|sctp)://.+")),
    (re.compile(r".+_NAME", re.DOTALL), re.compile(r"/[^/]+/[^/]+")),
)


def is_service_link(name: str, value: str) -> bool:
    """True if the variable describes the location of a service of any name."""
    return _BY_NAME.fullmatch(name) is not None or any(
        names.fullmatch(name) and values.fullmatch(value) for names, values in _BY_VALUE
    )
