"""Finds the type, message and innermost frame of an exception, and of its root cause.

It reads the stack traces of Python, Go, Java, JavaScript and .NET, and, without causes, those of
PHP, Ruby, Rust and Elixir. This text has the type ``shop.NoStockException``, the message ``tea``
and the frame ``shop.Cart.pay (Cart.java)``::

    shop.NoStockException: tea
        at shop.Cart.pay(Cart.java:3)
        at shop.Main.main(Main.java:9)
"""

import re
from collections import Counter
from collections.abc import Iterable, Iterator
from itertools import chain, dropwhile, pairwise
from typing import NamedTuple

from millstream_server.logs.fields.stack_traces.frame_folders import file_label

_LINE_LENGTH_MAX = 1000
# Both ends matter: Python prints the root cause first, and Java prints it last.
_END_LINES_MAX = 1000

_NAME = r"[^\W\d][\w.$<>`+\\]{0,200}+"
# Node.js and .NET put an error code between the type and the message.
_REST = r"(?: \[\w++\]| \(\w++\))?(?:: ?(.*)|\s*$)"
_HEADING = re.compile(rf"({_NAME}){_REST}")
_TYPED_HEADING = re.compile(rf"(?<![\w.$])({_NAME})(?:(?<=Error)|(?<=Exception)){_REST}")
_QUALIFIED_HEADING = re.compile(rf"((?:[a-z]\w*+\.)++[A-Z][\w$]*+){_REST}")
# Node.js prints the class of an error before its name, which alone is in the error's own stack.
_CLASS_AND_NAME = re.compile(r"\b[A-Z]\w*+ \[(\w*Error)\](?=:|$)")
_INTRODUCTION = re.compile(
    r'\s*+(?:Exception in thread ".*?" |Unhandled [eE]xception[.:] |Uncaught )?'
)

_PYTHON_FRAME = re.compile(r'[ >]*+File "([^"]*+)", line \d++(?:, in (\S++))?')
_PYTHON_LINKS = ("During handling of the above exception", "The above exception was the direct")
_GROUP_MARGIN = re.compile(r"( *+)[|+] ?")
_TOP_GROUP_INDENT = 2

_AT_FRAME = re.compile(r"\s++at (?:async )?(\S.*)")
_CAUSE = re.compile(r"[Cc]aused by: |\s++\[cause\]: |\s++\[errors\]: \[")
# Logback can print the root cause first.
_WRAPPER = "Wrapped by: "
_DOTNET_CAUSE = "---> "
_DOTNET_CAUSE_END = "--- End of inner exception stack trace ---"
_DOTNET_AWAIT = "--- End of stack trace from previous location"
_DOTNET_PLACE = re.compile(r"\) in (.*):line \d")
_ABSOLUTE_PATH = re.compile(r"/|file:|[A-Za-z]:\\")
_PLACE = re.compile(r"(.*?)(?::\d++){1,2}(?:\)|$| \{|,)|([\w$]++\.\w++)\)")

_GO_HEADING = re.compile(r"\b(panic|fatal error)(?: serving \S+| recovered)?: ?(.*)")
_GO_PLACE = re.compile(r"\s++(\S+\.go):\d")
_GO_RUNTIME = ("runtime.", "runtime/", "internal/")

_RUBY_FRAME = r"(?<!\S)(?P<path>[^\s:]++):\d++:in [`'](?P<function>[^'\n]*+)'"
_RUBY_TYPE = r"(?P<type>[A-Z][\w:]*+)"
# For each simple notation: a text that it contains, its heading, and a frame. The innermost frame
# is the first one after the start of the heading.
_NOTATIONS = (
    (  # Monolog and Laravel
        "[stacktrace]",
        r"\[object\] \((?P<type>[\w\\]++)\(code: \w++\): (?P<message>.*) at /",
        r"(?: at|^#\d++) (?P<path>/[^\s:(]++)[:(]\d",
    ),
    (  # PHP
        "Stack trace:",
        r"Uncaught (?P<type>[\w\\]++): (?P<message>.*) in /",
        r"(?: in|^#\d++) (?P<path>/[^\s:(]++)[:(]\d",
    ),
    (":in ", rf"^(?:\[[^\]\n]*+\] )*+{_RUBY_TYPE} \((?P<message>.*)\):$", _RUBY_FRAME),  # Rails
    (":in ", rf"^(?>\S+:in .*?': |.*? -- : |)(?P<message>.*) \({_RUBY_TYPE}\)$", _RUBY_FRAME),
    (  # Rust
        "panicked at ",
        r"(?P<type>panic)ked at \S++(?<=:)\n(?P<message>.*)",
        r"panicked at (?P<path>[^\s:]++):\d",
    ),
    (  # Elixir
        "** (",
        r"\*\* \((?P<type>[A-Z][\w.]*+)\) (?P<message>.*)",
        r"^ ++(?:\([^)\n]++\) )?(?P<path>[^\s:]++):\d++: (?P<function>.++)",
    ),
)

# These distinguish the frames of an application from those of its libraries and its runtime.
_LIBRARY_PATH = re.compile(r"(?:site|dist)-packages/|node_modules/|/vendor/|/gems/|@v\d|\.pyx$")
_RUNTIME_PATH = re.compile(
    r"^(?:<|node:|internal/)|/lib(?:64)?/python\d|/Lib/.*\.py$"
    r"|/(?:local/go|lib/go[^/]*+|libexec|x64)/src/"
)
# The frames of Java and .NET do not show where a library is installed.
_LIBRARY_FUNCTION = re.compile(
    r"(?:org\.(?:apache|springframework|hibernate|postgresql|eclipse|glassfish|jboss|jooq|json"
    r"|mybatis|mariadb|h2|sqlite|flywaydb|thymeleaf)|liquibase|oracle\.jdbc|redis\.clients"
    r"|com\.(?:fasterxml|google|mysql|mongodb|zaxxer|amazonaws|alibaba\.druid|baomidou"
    r"|microsoft\.sqlserver)|software\.amazon"
    r"|io\.(?:netty|grpc|lettuce|vertx|quarkus|micrometer|opentelemetry)|okhttp3|okio|feign|reactor"
    r"|Microsoft|Newtonsoft|Npgsql|Dapper|Polly|StackExchange)\."
)
_RUNTIME_FUNCTION = re.compile(r"(?:javax?|jakarta|jdk|(?:com\.)?sun|kotlinx?|scala|System)\.")
_OVERFLOWS = ("RecursionError", "java.lang.StackOverflowError")
_JAVASCRIPT_OVERFLOW = "Maximum call stack size exceeded"
_APPLICATION, _UNKNOWN, _LIBRARY, _RUNTIME = range(4)


class ParsedException(NamedTuple):
    """One exception. A part that the text lacks is empty."""

    type: str
    message: str
    #: The function and its ``file_label``, without the line number, which deployments change.
    frame: str
    #: The innermost frame of the application, if ``frame`` belongs to a library.
    caller: str = ""


class _StackFrame(NamedTuple):
    """One call in a stack trace. Either part may be empty."""

    function: str
    path: str

    @property
    def label(self) -> str:
        """The function and its file."""
        is_application = _distance_from_application(self) == _APPLICATION
        file = file_label(self.path, is_application=is_application)
        return f"{self.function} ({file})" if self.function and file else self.function or file


def _parsed(name: str, message: str, frames: Iterable[_StackFrame]) -> ParsedException:
    """Return an exception, given its frames from the inside out. A stack overflows in any call of a
    recursion, so the same one of the recurring frames is always chosen."""
    if name in _OVERFLOWS or message == _JAVASCRIPT_OVERFLOW:
        counts = Counter(frames)
        recurring = [frame for frame, count in counts.items() if count > 1]
        recurring.sort(key=lambda frame: (_distance_from_application(frame), frame.label))
        frames = recurring or counts
    return ParsedException(name, message, *_origin_of(frames))


def _origin_of(frames: Iterable[_StackFrame]) -> tuple[str, str]:
    """Return the labels of the innermost frame, which is the first, and of the application's
    innermost frame, if that is another one. An application may itself be installed as a library,
    so a library's frame is the next best choice."""
    outer = iter(frames)
    innermost = next(outer, _StackFrame("", ""))
    own = innermost
    own_distance = _RUNTIME
    for frame in chain([innermost], outer):
        distance = _distance_from_application(frame)
        if distance < own_distance:
            own = frame
            own_distance = distance
        if distance == _APPLICATION:
            break
    return innermost.label, "" if own is innermost else own.label


def _distance_from_application(frame: _StackFrame) -> int:
    path = frame.path.replace("\\", "/")
    if _LIBRARY_PATH.search(path) or _LIBRARY_FUNCTION.match(frame.function):
        return _LIBRARY
    if _RUNTIME_PATH.search(path) or _RUNTIME_FUNCTION.match(frame.function):
        return _RUNTIME
    # JavaScript's built-in functions have no file, like .NET's code without debug symbols.
    return _APPLICATION if path else _UNKNOWN


def exceptions_in(text: str) -> list[ParsedException]:
    """Return the exception in a text, if there is one, followed by its root cause, if it has one.
    The first member of a group counts as its cause."""
    lines = text.split("\n")
    del lines[_END_LINES_MAX:-_END_LINES_MAX]
    lines = [line[:_LINE_LENGTH_MAX].rstrip() for line in lines]
    found = _python(lines) if 'File "' in text else []
    if not found and ".go:" in text:
        found = _go(lines)
    return list(
        dict.fromkeys(found or _in_simple_notation("\n".join(lines)) or _with_at_frames(lines))
    )


def _python(lines: list[str]) -> list[ParsedException]:
    found: list[ParsedException] = []
    frames: list[_StackFrame] = []
    last = 0
    expects_heading = False
    previous = ""
    for line in filter(None, lines):
        margin = _GROUP_MARGIN.match(line)
        content = line[margin.end() :] if margin else line
        if place := _PYTHON_FRAME.match(content):
            frames.append(_StackFrame(place[2] or "", place[1]))
            expects_heading = True
        elif content.startswith(_PYTHON_LINKS) or (margin and content.startswith("-+-")):
            # A cause that was never raised has no frames.
            if not found and (heading := _HEADING.match(previous)):
                found.append(ParsedException(heading[1], heading[2] or "", ""))
            expects_heading = True
        elif expects_heading and (heading := _HEADING.match(content)):
            if not margin or len(margin[1]) <= _TOP_GROUP_INDENT:
                last = len(found)
            found.append(_parsed(heading[1], heading[2] or "", frames[::-1]))
            frames = []
            expects_heading = False
        previous = content
    causes = [
        raised
        for raised in found[last + 1 :] or found[:last]
        if not raised.message.endswith(("sub-exception)", "sub-exceptions)"))
    ]
    return found[last : last + 1] + causes[:1]


def _go(lines: list[str]) -> list[ParsedException]:
    heading = next(filter(None, map(_GO_HEADING.search, lines)), None)
    frames: list[_StackFrame] = []
    for call, line in pairwise(lines):
        if frames and call.startswith(("goroutine ", "created by ")):
            break
        if place := _GO_PLACE.match(line):
            function = (call.rpartition("(")[0] if call.endswith(")") else call).strip()
            if function in ("panic", "runtime.gopanic"):  # The frames so far only recovered.
                frames.clear()
            elif not function.startswith(_GO_RUNTIME):
                frames.append(_StackFrame(function.rpartition("/")[2], place[1]))
    if heading:
        return [_parsed(heading[1], heading[2], frames)]
    has_panic = any(line.startswith("panic(") for line in lines)
    return [_parsed("panic", "", frames)] if has_panic else []


def _in_simple_notation(text: str) -> list[ParsedException]:
    for literal, heading_pattern, frame_pattern in _NOTATIONS:
        if literal in text and (heading := re.search(heading_pattern, text, re.MULTILINE)):
            places = re.finditer(frame_pattern, text[heading.start() :], re.MULTILINE)
            frames = (
                _StackFrame(place.groupdict().get("function", ""), place["path"])
                for place in places
            )
            # Monolog escapes the backslashes of a namespace.
            name = heading["type"].replace("\\\\", "\\")
            return [_parsed(name, heading["message"], frames)]
    return []


def _with_at_frames(lines: list[str]) -> list[ParsedException]:
    """Parse the stack traces of Java, JavaScript and .NET, and a heading without frames."""
    start = next((at for at, line in enumerate(lines) if _AT_FRAME.match(line)), len(lines))
    outer, *inner = "\n".join(lines[:start]).split(_DOTNET_CAUSE)
    if inner:  # .NET prints all headings, and then the frames from the inside out.
        end = 0
        for at, line in enumerate(lines):
            if "(Inner Exception #" in line:
                break
            end = at if _DOTNET_CAUSE_END in line else end
        raised = _raised(outer.split("\n"), lines[end:])
        return raised and raised + _raised(inner[-1].split("\n")[:1], lines[:end])
    # OTLP's heading follows frames that lack one.
    raised = _raised(lines[:start] or lines[-1:], lines)
    for at in reversed(range(start, len(lines)) if raised else ()):
        if lines[at].startswith(_WRAPPER):
            return _raised([lines[at].removeprefix(_WRAPPER)], lines[at:]) + raised
        if link := _CAUSE.match(lines[at]):
            heading = lines[at][link.end() :]
            return raised + _raised([heading] if heading else lines[at + 1 : at + 2], lines[at:])
    return raised


def _raised(headings: list[str], lines: list[str]) -> list[ParsedException]:
    """Return an exception if one of ``headings`` names it. Its frame is the first in ``lines``."""
    texts = [_INTRODUCTION.sub("", line, count=1) for line in reversed(headings)]
    texts = [_CLASS_AND_NAME.sub(r"\1", text) if "Error]" in text else text for text in texts]
    finders = [_TYPED_HEADING.match]
    if any(map(_AT_FRAME.match, lines)):
        finders += [_TYPED_HEADING.search, _QUALIFIED_HEADING.match, _HEADING.match]
    for find in finders:
        if heading := next(filter(None, map(find, texts)), None):
            return [_parsed(heading[1], (heading[2] or "").strip(), _first_frames(lines))]
    return []


def _first_frames(lines: list[str]) -> Iterator[_StackFrame]:
    """Yield the frames up to the next exception."""
    for line in dropwhile(lambda line: not _AT_FRAME.match(line), lines):
        if found := _AT_FRAME.match(line):
            yield _at_frame(found[1])
        elif _DOTNET_AWAIT not in line:
            return


def _at_frame(text: str) -> _StackFrame:
    function, parenthesis, rest = text.partition("(")
    # An anonymous function of JavaScript has only a place, whose folders may have parentheses.
    if not parenthesis or _ABSOLUTE_PATH.match(text):
        place = _PLACE.match(text)
        return _StackFrame("", (place and place[1]) or text)
    place = _DOTNET_PLACE.search(rest) or _PLACE.match(rest)
    # Java puts a module and its version before the class.
    function = function.strip().rpartition("/")[2]
    return _StackFrame(function, next(filter(None, place.groups()), "") if place else "")
