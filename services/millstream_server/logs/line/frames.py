"""Distinguishes the stack frames of an application from those of its libraries."""

import re
from collections.abc import Iterable
from itertools import chain
from typing import NamedTuple

_LIBRARY_PATH = re.compile(r"(?:site|dist)-packages/|node_modules/|/vendor/|@v\d|\.pyx$")
_RUNTIME_PATH = re.compile(
    r"^(?:<|node:|internal/)|/lib(?:64)?/python\d|/Lib/.*\.py$"
    r"|/(?:local/go|lib/go[^/]*+|libexec|x64)/src/"
)
# The frames of Java and .NET do not show where a library is installed.
_LIBRARY_FUNCTION = re.compile(
    r"(?:org\.(?:apache|springframework|hibernate|postgresql|eclipse|glassfish|jboss|jooq|json)"
    r"|com\.(?:fasterxml|google|mysql|mongodb|zaxxer|amazonaws)|software\.amazon"
    r"|io\.(?:netty|grpc|lettuce|vertx|quarkus|micrometer|opentelemetry)|okhttp3|okio|feign|reactor"
    r"|Microsoft|Newtonsoft|Npgsql|Dapper|Polly|StackExchange)\."
)
_RUNTIME_FUNCTION = re.compile(r"(?:javax?|jakarta|jdk|(?:com\.)?sun|kotlinx?|scala|System)\.")
_APPLICATION, _UNKNOWN, _LIBRARY, _RUNTIME = range(4)


class Frame(NamedTuple):
    """One call in a stack trace. Either part may be empty."""

    function: str
    path: str

    @property
    def label(self) -> str:
        """The function and its file, without the folder, which deployments change."""
        file = self.path.replace("\\", "/").rpartition("/")[2]
        return f"{self.function} ({file})" if self.function and file else self.function or file


def origin_of(frames: Iterable[Frame]) -> tuple[str, str]:
    """Return the labels of the innermost frame, which is the first, and of the application's
    innermost frame, if that is another one. An application may itself be installed as a library,
    so a library's frame is the next best choice."""
    outer = iter(frames)
    innermost = next(outer, Frame("", ""))
    own = innermost
    own_distance = _RUNTIME
    for frame in chain([innermost], outer):
        distance = _distance(frame)
        if distance < own_distance:
            own = frame
            own_distance = distance
        if distance == _APPLICATION:
            break
    return innermost.label, "" if own is innermost else own.label


def _distance(frame: Frame) -> int:
    path = frame.path.replace("\\", "/")
    if _LIBRARY_PATH.search(path) or _LIBRARY_FUNCTION.match(frame.function):
        return _LIBRARY
    if _RUNTIME_PATH.search(path) or _RUNTIME_FUNCTION.match(frame.function):
        return _RUNTIME
    # JavaScript's built-in functions have no file, like .NET's code without debug symbols.
    return _APPLICATION if path else _UNKNOWN
