"""Decides whether a line continues the entry before it.

Joining too much is worse than joining too little, because an entry has only the level and the
fields of its first line. So a line needs a positive sign, and a stack trace joins only a line that
announces a problem. No rule joins a line that begins like an event, such as
``10:20:31.200 [main] INFO``. The lines of an exception's message have no sign of their own, so they
stay joined only if a frame follows them.
"""

import re
from collections.abc import Iterable, Sequence
from enum import Enum, auto
from itertools import compress, count, repeat, takewhile
from operator import contains, itemgetter, not_, or_

from millstream_server.logs.fields.extraction.parsed_line import ParsedLine
from millstream_server.logs.fields.own_values.levels import LEVEL
from millstream_server.logs.fields.parsing.layers import recognize
from millstream_server.logs.formats.level_names import RANKS

# The signs are near the start of a line. This limit keeps the time linear.
_EXAMINED_CHARS = 200
# An exception's message or a statement may have this many consecutive lines without any sign.
_FREE_LINES_MAX = 20
_REPORT_LINES_MAX = 500
_COLOR = re.compile(r"\x1b\[[0-9;]{0,32}m")
_LEVEL = re.compile(
    r"\s*[\[<]?(?:TRACE|DEBUG|INFO|NOTICE|WARN|WARNING|ERROR|FATAL|CRITICAL|SEVERE)\b(?![.(_]| =)"
)
_STRUCTURED = re.compile(r"\s*(?:\{\s*\"|(?:level|lvl|time|ts|msg)=)")
_CLOCK = r"\d\d?:\d\d:\d\d"
_LEVEL_WORD = r"(?:TRACE|DEBUG|INFO|NOTICE|WARN|WARNING|ERROR|FATAL|CRITICAL|SEVERE)"
# The header of an event, even if its time is incomplete or in an unknown format.
_EVENT_HEADER = re.compile(
    # A time of day, possibly after a date or a level's letter
    rf"[\[(<]?(?:[A-Z][a-z]{{2}},? ++){{0,2}}(?:[DIWEF]?\d[\w/.-]*+[ ,]++){{0,2}}{_CLOCK}"
    # A level after a counter, or after a thread or another field in brackets
    rf"|(?:\d[\d.,:]*+ ++|\[[^\]]*+\] *+)++[-|\[ ]*+{_LEVEL_WORD}\b"
    # A level in lower case, or that of .NET or Serilog
    r"|(?:\[(?:trace|debug|info|warn|warning|error|fatal|DBG|INF|WRN|ERR|FTL)\]"
    r"|(?:trce|dbug|info|warn|fail|crit):) "
)
_PADDED_EVENT_HEADER = re.compile(rf"\s++\[?[\d/.: T-]*?{_CLOCK}.{{0,60}}?\b{_LEVEL_WORD}\b")
_LEVEL_ANYWHERE = re.compile(rf"(?<![\w.]){_LEVEL_WORD}(?![\w.(])")
_LEADING_TIME = re.compile(r"\s?\[?\w")
_PYTHON = re.compile(r"(?:   ?\+ Exception Group )?(?:Traceback|Stack) \(most recent call last\):")
_PYTHON_TOP_FRAME = re.compile(r' ?(?:  \| )?  File ".*, in (?:<module>|_run_module_as_main)$')
_PYTHON_GROUP_END = "    +" + "-" * 36
_PYTHON_CHAIN = ("During handling of the above exception", "The above exception was the direct")
_PYTHON_EXCEPTION = re.compile(r"[\w.<>]+(?::|$)")
# pydantic lists the name of each invalid field, and below it an indented reason.
_INVALID_FIELDS = re.compile(r"ValidationError: (\d++) validation errors? for ")
_FIELD_PATH = re.compile(r"\S++(?:(?: -> |, )\S++)*+$")
# A bare "Error:" may begin any message, but not with a code or a class of Node.js in brackets.
_EXCEPTION = re.compile(
    r"(?:[\w$]+\.)*+[\w$]*(?:Exception|\wError|Throwable)[\w$]*+(?::|$| [\[(])"
    r"|Error \[(?:ERR_\w++|\w+Error)\]: "
)
_QUALIFIED_EXCEPTION = re.compile(r"(?:[\w$]++\.)++[\w$]*(?:Exception|Error): ")
# The name of a Java class need not say that it is an exception.
_JAVA_CLASS = re.compile(r"(?:[a-z]\w*+\.)++[A-Z][\w$]*+(?::|$)")
_UNCAUGHT = ("Exception in thread ", "Unhandled exception. ")
_FRAME = re.compile(r'\s+(?:at |File "|\.\.\. \d)')
# These lines continue any stack trace, or any Python traceback. None can begin like an event.
_SURE_FRAME = re.compile(r"[ \t]{1,16}at ")
_SURE_PYTHON_FRAME = re.compile(r'  File "| {4,64}[a-z_^~]')
_TRACE_PART = re.compile(
    r"Caused by:|Wrapped by: |Suppressed: |\.\.\. \d+ (?:more|common)|at [\w$.<>/]+\(|--- End of "
    r"|Stack trace:|#\d+ (?:/|[A-Z]:\\|phar:|\{main|\[internal)"
    r"|\[stacktrace\]|\[previous exception\] "
    r"|stack backtrace:|note: (?:run with |Some details are omitted)"
    r"|\[SQL: |\[parameters: |\(Background on this error|(?:DETAIL|HINT|CONTEXT|LINE \d+): "
)
_GO = ("panic: ", "fatal error: ", "SIGQUIT: ", "SIGSEGV: ")
_GOROUTINE = re.compile(r"goroutine \d+ [^\[]*\[|runtime stack:")
_GO_PART = re.compile(r"created by |\[signal |exit status \d|PC=|\.\.\.\w|[\w./-]++\S*\(.*\)$")
_SQL = re.compile(
    r"\b(?:SELECT|INSERT|UPDATE|DELETE FROM|WITH|CREATE|ALTER|select|insert into)\b"
    r"|(?i:\b(?:sql|query|statement)\b|sqlalchemy)"
)
_CLAUSES = (
    "SELECT|FROM|WHERE|(?:(?:LEFT|RIGHT|INNER|FULL|CROSS|OUTER) )*JOIN|(?:GROUP|ORDER) BY|HAVING"
    "|LIMIT|OFFSET|UNION|VALUES|SET|AND|OR|ON|RETURNING|INSERT INTO|UPDATE|DELETE FROM|WITH"
    "|(?:CREATE|ALTER|DROP) (?:TABLE|INDEX)"
)
_SQL_CLAUSE = re.compile(rf"(?:{_CLAUSES}|{_CLAUSES.lower()})\b|\)")
# The second form closes the context in which Monolog has written a trace.
_CLOSING = re.compile(r'[\])}]+[,;]?$|"\}(?: \[\])? ?$')
_RUST = re.compile(r"thread '[^']*+' (?:\(\d++\) )?panicked at ")
_RUST_PARTS = ("stack backtrace:", "note: ")
_ELIXIR = re.compile(r"\*\* \([\w.]++(?: from [^)]++)?\)")
_ELIXIR_PARTS = ("Last message", "State: ", "Client ", "Function: ", "Server: ", "Request: ")
# Elixir writes these between an error and its exception.
_ELIXIR_REQUEST = re.compile(r"Server: \S++ \(https?\)$")
# Rails puts the tags of a request before each line, and the name of a gem before its frames.
_RAILS_TAGS = r"(?:\[[^\]]*+\] )*+"
_RUBY_FRAME = re.compile(rf"{_RAILS_TAGS}(?:[\w-]++ \([\w.]++\) )?\S+?:\d++:in [`'][^']*+'?$")
_RUBY_FILE = re.compile(r"[\w/.@-]++(?<=rb):\d|<internal:")
# Rails reports an exception below a header without a message.
_RAILS_HEADER = re.compile(rf"[EF], \[[^\]]++\] \w++ -- : (?P<tags>{_RAILS_TAGS})\s*$")
_SPRING_BANNER = "*" * 27
_OTHER_TRACE_STARTS = ("panic: ", "Stack trace:", "[stacktrace]")
_LOGURU_FRAME = '> File "'
_ZAP = re.compile(r"\S++\t(?:WARN|ERROR|D?PANIC|FATAL)\t")
_ZAP_FUNCTION = re.compile(r"[\w/-]++\.[\w./%()*\[\]-]++$")
# java.util.logging writes the level and the message on a second line.
_JAVA_HEADER = re.compile(r"\w{3} \d\d, \d{4} \d\d?:\d\d:\d\d\s[AP]M \S++(?: \S++)?$")
_JAVA_LEVEL = re.compile(r"(?:SEVERE|WARNING|INFO|CONFIG|FINE|FINER|FINEST): ")
# Node.js begins a crash with a location, a line of code and a caret.
_NODE_LOCATION = re.compile(r"(?:node:[\w/]++|(?:file:)?/\S*\.[cm]?[jt]s):\d++$")
_NODE_ERROR = re.compile(r"\w*Error\b")
_SLOW_QUERY = "# Time: "
# MariaDB omits the time if it is that of the previous query.
_SLOW_QUERY_USER = "# User@Host: "
# The line of PostgreSQL that continues another has this after its label, such as DETAIL.
_POSTGRESQL_PART = ":  "
# A private key in PEM is one entry, because a mask cannot recognize its last line alone. The body
# begins with a sequence of DER, with the name of OpenSSH's format, or with the headers of RFC 1421.
KEY_HEADING = "PRIVATE KEY-----"
_KEY_START = re.compile(r"M[A-Za-z0-9+/]{63}|b3BlbnNzaC1r|Proc-Type: ")
_KEY_INNER_LINE = re.compile(r"[A-Za-z0-9+/]{64,76}$|Proc-Type: |DEK-Info: ")
_BASE64 = re.compile(r"[A-Za-z0-9+/]*+={0,2}$")
# Rich wraps long values in its tracebacks and printed objects. A mask needs them with their names.
_RICH_TRACEBACK = re.compile(r"╭─++ Traceback ")
_RICH_OBJECT = re.compile(r"(?:[{\[]|\w*+\()$")
_RICH_OPEN_MEMBER = re.compile(
    r""" *+(?:'[^']*+':|\w++=) ?(?:b?(?:'(?:[^'\\]|\\.)*+|"(?:[^"\\]|\\.)*+)\\?)?$"""
)
#: The heading of a Python traceback ends with this.
PYTHON_HEADING = " call last):"
_ENTRY_STARTS = "{0123456789"
#: Matches a line that cannot continue an entry if it has a time. This is the fast path.
surely_starts_entry = re.compile(rf"[{_ENTRY_STARTS}](?!.*{_POSTGRESQL_PART})", re.DOTALL).match
# Matches every line that starts a trace or that may continue an ordinary line.
_ANY_SIGN = re.compile(
    "|".join(
        (
            r"[\s\x1b]|[\w$.]*(?:Exception|Error|Throwable)",
            *(
                sign.pattern
                for sign in (_TRACE_PART, _GOROUTINE, _SQL_CLAUSE, _JAVA_HEADER, _NODE_LOCATION)
            ),
            *(
                sign.pattern
                for sign in (_RUST, _ELIXIR, _ELIXIR_REQUEST, _RUBY_FILE, _RAILS_HEADER)
            ),
            _JAVA_CLASS.pattern,
            _KEY_START.pattern,
            _RICH_TRACEBACK.pattern,
            _RICH_OBJECT.pattern,
            *map(re.escape, (_SPRING_BANNER, *_GO, *_UNCAUGHT, _SLOW_QUERY, _SLOW_QUERY_USER)),
        )
    )
)


class _TracePart(Enum):
    """The part of a stack trace that an entry's last line belongs to."""

    NONE = auto()
    PYTHON_FRAMES = auto()
    # Between two chained Python tracebacks.
    PYTHON_CHAIN = auto()
    # After the line that names a Python exception.
    PYTHON_END = auto()
    # The message of a Java, .NET or JavaScript exception, which precedes its frames.
    MESSAGE = auto()
    GO = auto()
    ELIXIR = auto()
    # The report of a failure by Rails or Spring Boot, which ends only at the next event.
    REPORT = auto()


class LineJoiner:
    """Judges the non-blank lines that follow an entry's first line."""

    def __init__(self, first: str, has_time: bool) -> None:
        self._first = first
        self._start = start = _start_of(first)
        self._has_time = has_time
        self._is_json = start.startswith("{") and first.rstrip().endswith("}")
        self._previous = first
        self._count = 1
        self._free_lines = 0
        self._invalid_fields = 0
        self._follows_blank = False
        self._has_key = False
        # The lines of the member that Rich has wrapped, as long as its value is incomplete.
        self._open_member: list[str] = []
        # Each line of a report begins with these.
        self._tags = ""
        self._trace = _TracePart.NONE
        if _PYTHON.search(start):
            self._trace = _TracePart.PYTHON_FRAMES
        elif start.startswith(_GO) or _GOROUTINE.match(start):
            self._trace = _TracePart.GO
        elif start.startswith(_UNCAUGHT) or _QUALIFIED_EXCEPTION.match(start) or _RUST.match(start):
            self._trace = _TracePart.MESSAGE
        elif header := _RAILS_HEADER.match(start):
            self._trace = _TracePart.REPORT
            self._tags = header["tags"].rstrip()

    @property
    def awaits_frame(self) -> bool:
        """True if the last accepted line continues the entry only in case that a frame follows."""
        return self._trace is _TracePart.MESSAGE and self._free_lines > 0

    @property
    def is_within_secret(self) -> bool:
        """True if the next line may continue a private key, or a value that Rich has wrapped."""
        is_in_key = self._has_key and bool(_BASE64.match(self._previous.strip()))
        return is_in_key or _begins_key(self._previous) or bool(self._open_member)

    def accepts(self, text: str, has_time: bool, *, follows_blank: bool) -> bool:
        """Return True if the line continues the entry."""
        self._follows_blank = follows_blank
        if self._is_json or not self._continues(text, has_time):
            return False
        self._previous = text
        self._count += 1
        return True

    def leading_frames(self, texts: Iterable[str]) -> list[str]:
        """Return the first lines that are surely accepted, with a loop that runs in C. They change
        nothing but the number of lines, and must be passed to ``accept_frames``."""
        is_special = self._start.startswith((_SLOW_QUERY, _SLOW_QUERY_USER, "\t"))
        is_special = is_special or bool(_RICH_OBJECT.match(self._start))
        # The second and the third line have rules of their own.
        if self._count < 3 or is_special or self._trace in (_TracePart.MESSAGE, _TracePart.REPORT):
            return []
        frame = _SURE_PYTHON_FRAME if self._trace is _TracePart.PYTHON_FRAMES else _SURE_FRAME
        return list(takewhile(frame.match, texts))

    def accept_frames(self, frames: list[str]) -> None:
        """Like ``accepts`` for each of some ``leading_frames``."""
        self._previous = frames[-1]
        self._count += len(frames)

    def reveals_crash(self, text: str) -> bool:
        """Return True if the line shows that the traceback which the previous line began is an
        uncaught exception, and so does not belong to the warning before it."""
        return (
            self._count == 2
            and bool(_PYTHON.match(self._previous) and _PYTHON_TOP_FRAME.match(text))
            and not self._has_level("error")
        )

    def _continues(self, text: str, has_time: bool) -> bool:
        start = _start_of(text)
        if (self._has_key or self._previous.endswith(KEY_HEADING)) and self._is_key_part(start):
            self._has_key = True
            return self._enter(self._trace)  # The key stays joined even if no frame follows.
        if self._count == 1 and _JAVA_LEVEL.match(start) and _JAVA_HEADER.match(self._start):
            self._start = start
            return True
        if _RICH_TRACEBACK.match(self._start) and self._is_in_box(start):
            return True
        if _begins_event(start, has_time):
            return has_time and self.is_postgresql_part(text)
        if _RICH_OBJECT.match(self._start) and self._continues_member(start):
            return True
        if self._start.startswith((_SLOW_QUERY, _SLOW_QUERY_USER)):
            return self._continues_slow_query(start)
        if self._trace is _TracePart.REPORT:
            return self._continues_report(start)
        if not has_time and self._is_logger_or_runtime_part(start):
            return True
        if _PYTHON.match(start):
            is_chained = self._trace is _TracePart.PYTHON_CHAIN or start.startswith("Stack")
            return (is_chained or self._announces_trace()) and self._enter(_TracePart.PYTHON_FRAMES)
        if start.startswith((" ", "\t")):
            return self._continues_indented(start, has_time)
        if start.startswith(_PYTHON_CHAIN):
            return self._trace is not _TracePart.NONE and self._enter(_TracePart.PYTHON_CHAIN)
        if self._trace is _TracePart.PYTHON_FRAMES and _PYTHON_EXCEPTION.match(start):
            invalid = _INVALID_FIELDS.search(start)
            self._invalid_fields = int(invalid[1]) if invalid else 0
            return self._enter(_TracePart.PYTHON_END)
        if self._is_rust_part(start) or self._is_ruby_frame(start) or self._is_elixir_part(start):
            return True
        if start == _SPRING_BANNER and self._count == 1:
            return self._has_level("error") and self._enter(_TracePart.REPORT)
        if _EXCEPTION.match(start):
            return self._announces_trace() and self._enter(_TracePart.MESSAGE)
        if _TRACE_PART.match(start):
            return not start.startswith(("Caused", "Wrapped")) or self._enter(_TracePart.MESSAGE)
        if _GOROUTINE.match(start):
            return self._enter(_TracePart.GO)
        if self._trace is _TracePart.GO:
            return bool(_GO_PART.match(start if len(text) <= _EXAMINED_CHARS else start + ")"))
        if _SQL_CLAUSE.match(start) and _SQL.search(self._start):
            return not self._previous.endswith(";")
        if has_time:
            return False
        if _CLOSING.match(start):
            return self._count > 1
        if _JAVA_CLASS.match(start) and self._announces_trace():
            self._enter(_TracePart.MESSAGE)
        return self._continues_message(start)

    def _is_key_part(self, start: str) -> bool:
        """Return True for the lines of a private key after its heading, up to its END line."""
        line = start.strip()
        previous = self._previous.strip()
        if previous.endswith(KEY_HEADING):
            return _begins_key(previous) and bool(_KEY_START.match(line))
        follows_inner_line = bool(_KEY_INNER_LINE.match(previous))
        if line.startswith("-----END "):
            return bool(_BASE64.match(previous))
        return follows_inner_line and bool(_BASE64.match(line) or _KEY_INNER_LINE.match(line))

    def _is_in_box(self, start: str) -> bool:
        """Return True for the lines of Rich's traceback, and for the exception below them."""
        previous = _start_of(self._previous)
        if previous.startswith("╰"):
            return bool(_EXCEPTION.match(start))
        return previous.startswith(("╭", "│")) and start.startswith(("│", "╰"))

    def _continues_member(self, start: str) -> bool:
        """Return True for the rest of a wrapped value, which Rich does not indent."""
        lines = [*self._open_member, start]
        is_open = len(lines) <= _FREE_LINES_MAX and _RICH_OPEN_MEMBER.match("".join(lines))
        self._open_member = lines if is_open else []
        return len(lines) > 1 or bool(is_open)

    def _continues_slow_query(self, start: str) -> bool:
        if start.startswith(_SLOW_QUERY_USER):
            return self._previous.startswith(_SLOW_QUERY)
        return not start.startswith(_SLOW_QUERY)

    def _continues_report(self, start: str) -> bool:
        if self._count > _REPORT_LINES_MAX or not start.startswith(self._tags):
            return False
        return not (start.startswith(_GO + _UNCAUGHT) or _PYTHON.match(start))

    def _is_rust_part(self, start: str) -> bool:
        """Return True for the first line of a panic's message, and for the line after its last."""
        if not _RUST.match(self._start) or _RUST.match(start):
            return False
        if start.startswith(_RUST_PARTS):
            return self._enter(_TracePart.NONE)
        return self._count == 1 and self._first.endswith(":")

    def _is_ruby_frame(self, start: str) -> bool:
        if not (_RUBY_FILE.match(start) or self._count > 1) or not _RUBY_FRAME.match(start):
            return False
        return self._count > 1 or bool(_RUBY_FRAME.match(self._start)) or self._has_level("warning")

    def _is_elixir_part(self, start: str) -> bool:
        if self._trace is _TracePart.ELIXIR:
            return start.startswith(_ELIXIR_PARTS) or bool(_ELIXIR.match(start))
        if not (_ELIXIR.match(start) or _ELIXIR_REQUEST.match(start)):
            return False
        return self._announces_trace() and self._enter(_TracePart.ELIXIR)

    def _is_logger_or_runtime_part(self, start: str) -> bool:
        """Return True for a line that only loguru, zap or Node.js writes in a stack trace."""
        if self._trace is _TracePart.PYTHON_FRAMES:
            return start.startswith(_LOGURU_FRAME)
        if not _NODE_LOCATION.match(self._start):
            return bool(_ZAP.match(self._start) and _ZAP_FUNCTION.match(start))
        if self._count == 1:
            return not (
                _LEVEL.match(start) or _STRUCTURED.match(start) or _NODE_LOCATION.match(start)
            )
        if self._count == 3 and self._previous.endswith("^") and _NODE_ERROR.match(start):
            return self._enter(_TracePart.MESSAGE)
        return start.startswith(("^", "Node.js v")) and self._enter(_TracePart.NONE)

    def _continues_indented(self, start: str, has_time: bool) -> bool:
        if start == _PYTHON_GROUP_END:
            return self._enter(_TracePart.PYTHON_END)
        if _FRAME.match(start):
            return self._trace is not _TracePart.MESSAGE or self._enter(_TracePart.NONE)
        if start.startswith("\t") or self._trace is _TracePart.PYTHON_FRAMES:
            return not self._start.startswith("\t")
        # Some loggers pad the level or the day, and some files are indented throughout.
        if _LEVEL.match(start) or (has_time and _LEADING_TIME.match(start)):
            return False
        return _indentation(start) > _indentation(self._start)

    def _continues_message(self, start: str) -> bool:
        if self._invalid_fields and _FIELD_PATH.match(start):
            self._invalid_fields -= 1
            return True
        self._free_lines += 1
        if self._free_lines > _FREE_LINES_MAX or start.startswith(_GO + _UNCAUGHT):
            return False
        if _LEVEL_ANYWHERE.search(start) or _RUST.match(start) or _states_level(start):
            return False
        # No sign marks the end of a Python exception's message, except the next line's time.
        if self._trace is _TracePart.PYTHON_END:
            return self._has_time
        return self._trace is _TracePart.MESSAGE

    def _announces_trace(self) -> bool:
        start = self._start
        if start.startswith(_UNCAUGHT) and start.endswith(":"):  # a thread of Python
            return self._count == 1
        if self._trace is not _TracePart.NONE or _FRAME.match(self._previous):
            return False
        # Spring Boot writes a blank line before the trace that belongs to a line of any level.
        is_set_apart = self._follows_blank and self._has_time and self._count == 1
        lowest = "trace" if is_set_apart else "warning"
        return not _EXCEPTION.match(start) and self._has_level(lowest)

    def _has_level(self, lowest: str) -> bool:
        rank = LEVEL.read(ParsedLine("", None, self._start.encode(errors="replace"), ())).rank
        return rank is not None and rank >= RANKS[lowest]

    def is_postgresql_part(self, text: str) -> bool:
        """Return True for a line such as DETAIL, from the process that wrote the first line."""
        part = recognize(text)
        if part is None or part.format.name != "postgresql" or "part" not in part.fields:
            return False
        first = recognize(self._first[: 2 * _EXAMINED_CHARS])
        return first is not None and first.fields.get("pid") == part.fields.get("pid")

    def _enter(self, trace: _TracePart) -> bool:
        self._trace = trace
        self._free_lines = 0
        return True


def each_surely_starts_entry(texts: Sequence[str]) -> list[bool]:
    """Like ``surely_starts_entry`` for each line, with loops that run in C."""
    if _POSTGRESQL_PART in "\n".join(texts):
        return list(map(bool, map(surely_starts_entry, texts)))
    return list(map(frozenset(_ENTRY_STARTS).__contains__, map(itemgetter(slice(1)), texts)))


def each_is_unrelated(texts: Sequence[str]) -> list[bool]:
    """Return True for each line that cannot continue an entry which has only the line before it.
    This is the other fast path, with loops that run in C."""
    signs = map(bool, map(_ANY_SIGN.match, texts, repeat(0), repeat(_EXAMINED_CHARS)))
    has_sign = list(map(or_, signs, map(contains, texts, repeat(PYTHON_HEADING))))
    may_continue = map(or_, has_sign, map(contains, texts, repeat(_POSTGRESQL_PART)))
    may_be_continued = map(or_, has_sign, map(contains, texts, repeat("\t")))
    return list(map(not_, map(or_, may_continue, [True, *may_be_continued])))


def stands_alone(text: str, has_time: bool) -> bool:
    """Return True for a line that begins like an event or a crash, whatever precedes it."""
    start = _start_of(text)
    if _begins_event(start, has_time) or _PYTHON.match(start) or start.startswith(_GO + _UNCAUGHT):
        return True
    return bool(_RUST.match(start) or _LEVEL_ANYWHERE.search(start)) or _states_level(start)


def is_second_part(first: str, text: str) -> bool:
    """Return True if PostgreSQL or java.util.logging has written two lines for one event, although
    the second has its own time or level."""
    if _JAVA_HEADER.match(first):
        return _JAVA_LEVEL.match(text) is not None
    return _POSTGRESQL_PART in text and LineJoiner(first, True).is_postgresql_part(text)


def possible_second_parts(texts: Sequence[str]) -> set[int]:
    """Return the indexes of the lines for which ``is_second_part`` may hold."""
    found = set(compress(count(), map(contains, texts, repeat(_POSTGRESQL_PART))))
    if any(map(_JAVA_HEADER.match, texts)):
        found.update(compress(count(), map(_JAVA_LEVEL.match, texts)))
    return found


def is_trace_line(text: str) -> bool:
    """Return True for the heading of a stack trace or a private key, and for a frame."""
    if _begins_key(text):
        return True
    start = text[:_EXAMINED_CHARS]
    signs = (_PYTHON, _FRAME, _GOROUTINE, _RUST, _ELIXIR, _RUBY_FRAME)
    return start.startswith(_OTHER_TRACE_STARTS) or any(sign.match(start) for sign in signs)


def _begins_key(text: str) -> bool:
    return text.endswith(KEY_HEADING) and "-----BEGIN " in text


def _begins_event(start: str, has_time: bool) -> bool:
    """Return True if a line has the time, the level or the structure with which events begin."""
    if start.startswith((" ", "\t")):
        return _PADDED_EVENT_HEADER.match(start) is not None
    if _LEVEL.match(start) or _STRUCTURED.match(start) or _EVENT_HEADER.match(start):
        return True
    # An exception or a statement may include a time, as in `time=2026-01-05T08:00:00Z`.
    return has_time and not any(
        sign.match(start) for sign in (_EXCEPTION, _TRACE_PART, _SQL_CLAUSE)
    )


def _states_level(start: str) -> bool:
    """Return True if a line has a known format, which gives it a level."""
    layer = recognize(start)
    return layer is not None and ("level" in layer.fields or layer.rank is not None)


def _start_of(text: str) -> str:
    start = text[:_EXAMINED_CHARS]
    return _COLOR.sub("", start) if "\x1b" in start else start


def _indentation(text: str) -> int:
    return len(text) - len(text.lstrip())
