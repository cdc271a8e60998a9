"""The table of log formats. To add a format, add a row with a sample. ``rows`` explains the
attributes of a row."""

from millstream_server.logs.line.formats.level_names import RANKS
from millstream_server.logs.line.formats.pairs import QUOTED
from millstream_server.logs.line.formats.rows import (
    Codes,
    Format,
    FormatSample,
    JsonFormat,
    TextFormat,
)
from millstream_server.logs.line.formats.stack_traces import STACK_KEY
from millstream_server.logs.line.formats.times import TIME_SYNTAX

_SIX_LEVELS = ("trace", "debug", "info", "warning", "error", "critical")
_SYSLOG_LEVELS = ("emergency", "alert", "critical", "error", "warning", "notice", "info", "debug")
_PRIORITY = Codes(
    "priority",
    {name: "|".join(map(str, range(code, 192, 8))) for code, name in enumerate(_SYSLOG_LEVELS)},
    "<%s>",
    literal="0>",
)
# A status follows the quoted request, or precedes HAProxy's bytes, cookies and termination state.
# With a shared context, a scan needs one pass for all access logs.
_STATUS = Codes(
    "status",
    {"info": r"[0-3]\d\d", "warning": r"4\d\d", "error": r"5\d\d"},
    r' %s(?:(?<=" \d\d\d)| \+?\d+ [^ ]+ [^ ]+ [-a-z]{4} )',
)
# Redis has no level above warning, so only the first words of a message identify a failure.
_REDIS_FAILURE = (
    "# (?:Warning: )?(?:Failed|Could not|Can't|Cannot|Unable to|Error|Fatal|FATAL|Write error"
    "|Out Of Memory|Bad file format|Unrecoverable|(?:Redis|Valkey|valkey) [0-9.]+ crashed"
    "|Background (?:saving|transfer|AOF rewrite) (?:error|terminated with error))"
)
_LETTERS = {"debug": "D", "info": "I", "warning": "W", "error": "E", "critical": "F"}

_ISO = r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(?:\.\d{1,9})?(?:Z|[-+]\d\d:?\d\d)"
_NANOSECONDS = r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d\.\d{9}(?:Z|[-+]\d\d:\d\d)"
_REQUEST = (
    r'(?P<method>[A-Z]++) (?P<path>(?:[^\s?"\\]++|\\.| (?!HTTP/))++)'
    r"(?:\?(?P<query>(?:\S++| (?!HTTP/))*+))? "
    r"(?P<protocol>HTTP/[\d.]++)"
)
_IN_REQUEST = ("query", "protocol")
_UPPER = rf"(?:{'|'.join(RANKS).upper()})(?:[1-8]|[-+]\d\d?)?\b"
_LEVEL = rf"(?i:{_UPPER})"
# A level must not be the start of a name, such as error.log, error-page or error=3.
_LEVEL_END = r"(?=[\s\]):|,>\[/]|\Z)"
_PLAIN_LEVELS = "debug|info|notice|warn|warning|error|critical|fatal"
_NO_LEVEL_PAIR = r"(?![^\n]*\blevel=[a-zA-Z])"
_GAP = r"[ \t|:,-]{0,24}+"
_AFTER_LEVEL = r"[ ]{0,8}+[\])>]?:?(?:[ \t]*+[|:-]{1,3}(?=\s))?[ \t]*+"
# Farther from the time, a level must stand out from a sentence, by capitals or by brackets.
_DISTINCT_LEVEL = (
    rf"(?:(?<=[\s|.:-])(?={_UPPER})|(?<=[\[<|])(?=\w++ *+[\]>|]))(?P<level>{_LEVEL}){_LEVEL_END}"
)

_TIME = "2026-01-31T12:00:00.123Z"
_MESSAGE = {"message": "no stock"}
_CORE = {**_MESSAGE, "time": _TIME}
_ACCESS = {"method": "GET", "path": "/cart", "status": "502", "client": "10.0.0.7"}

#: Of the text formats, the first that matches applies.
FORMATS: tuple[Format, ...] = (
    JsonFormat(
        name="python",
        title="Python's JSON loggers and structlog",
        names={
            "message": ("event", "msg"),
            "level": ("severity", "levelname"),
            "time": ("timestamp", "asctime"),
            "exception": ("exc_info",),
        },
        samples=(
            FormatSample(
                f'{{"timestamp":"{_TIME}","level":"error","event":"no stock"}}', "error", _CORE
            ),
        ),
    ),
    JsonFormat(
        name="loguru",
        title="loguru with serialize=True",
        keys=("record", "text"),
        lifted={
            "time": ("record", "time", "repr"),
            "level": ("record", "level", "name"),
            "logger": ("record", "name"),
            "pid": ("record", "process", "id"),
            **{
                key: ("record", key)
                for key in ("message", "exception", "extra", "function", "line")
            },
        },
        trace_key="text",
        samples=(
            FormatSample(
                '{"text": "no stock\\nKeyError: 7\\n", "record": {"exception": {"type": '
                '"KeyError"}, "extra": {"status": 502}, "function": "pay", "level": {"name": '
                '"ERROR"}, "line": 3, "message": "no stock", "name": "cart", "process": {"id": 7}, '
                '"time": {"repr": "2026-01-31 13:00:00.123000+01:00"}}}',
                "error",
                {
                    **_MESSAGE,
                    "logger": "cart",
                    "pid": "7",
                    "status": "502",
                    "exception": "KeyError: 7",
                    "record.level.name": "ERROR",
                },
            ),
        ),
    ),
    JsonFormat(
        name="opentelemetry",
        title="OpenTelemetry",
        names={
            "service": ("service.name",),
            "host": ("host.name",),
            "pid": ("process.pid",),
            "exception": ("exception.stacktrace",),
        },
        numbers={"severity_number": {str(code + 1): _SIX_LEVELS[code // 4] for code in range(24)}},
        samples=(FormatSample('{"message":"no stock","severity_number":17}', "error", _MESSAGE),),
    ),
    JsonFormat(
        name="pino",
        title="pino and bunyan",
        names={"host": ("hostname",), "exception": ("err.stack",)},
        numbers={"level": {str(10 * code): name for code, name in enumerate(_SIX_LEVELS, 1)}},
        samples=(
            FormatSample(
                '{"level":50,"time":1769860800123,"msg":"no stock","err":{"stack":"at pay"}}',
                "error",
                {**_MESSAGE, "exception": "at pay"},
            ),
            FormatSample(
                f'{{"hostname":"web","level":40,"msg":"no stock","time":"{_TIME}","v":0}}',
                "warning",
                {**_CORE, "host": "web"},
            ),
        ),
    ),
    JsonFormat(
        name="winston",
        title="winston's json and logstash formats",
        names={"message": ("@message",), "exception": (STACK_KEY,)},
        keys=("@fields",),
        lifted={"*": ("@fields",)},
        samples=(
            FormatSample(
                '{"@fields":{"level":"error","status":502},"@message":"no stock"}',
                "error",
                {**_MESSAGE, "status": "502", "@fields.status": "502"},
            ),
            FormatSample(
                '{"level":"error","message":"no stock","stack":"Error: tea\\n    at pay"}',
                "error",
                {**_MESSAGE, "exception": "Error: tea\n    at pay"},
            ),
        ),
    ),
    JsonFormat(
        name="go",
        title="zap, zerolog, slog and logrus",
        names={"time": ("ts",), "level": ("lvl",), "exception": ("stacktrace",)},
        samples=(
            FormatSample(
                '{"level":"dpanic","ts":1769860800.123,"msg":"no stock","stacktrace":"main.pay"}',
                "critical",
                {"time": "1769860800.123", "exception": "main.pay"},
            ),
            FormatSample(
                '{"level":"warn","time":1769860800,"message":"no stock"}', "warning", _MESSAGE
            ),
            FormatSample(
                f'{{"time":"{_TIME}","level":"ERROR+4","msg":"no stock"}}', "error", _CORE
            ),
        ),
    ),
    JsonFormat(
        name="serilog",
        title="Serilog",
        names={
            "time": ("@t", "Timestamp"),
            "level": ("@l", "Level"),
            "message": ("@m", "RenderedMessage", "@mt", "MessageTemplate"),
            "exception": ("@x", "Exception"),
            "logger": ("SourceContext",),
            "trace_id": ("@tr", "TraceId"),
            "span_id": ("@sp", "SpanId"),
        },
        keys=("@t",),
        default_level="info",
        literal="@t",
        samples=(
            FormatSample(f'{{"@t":"{_TIME}","@mt":"no stock","@l":"Error"}}', "error", _CORE),
            FormatSample(f'{{"@t":"{_TIME}","@m":"no stock"}}', "info", _CORE),
            FormatSample(
                f'{{"Timestamp":"{_TIME}","Level":"Verbose","MessageTemplate":"no stock"}}',
                "trace",
                _CORE,
            ),
        ),
    ),
    JsonFormat(
        name="dotnet",
        title=".NET",
        names={"level": ("LogLevel",), "message": ("Message",), "logger": ("Category",)},
        samples=(
            FormatSample(
                '{"EventId":0,"LogLevel":"Error","Category":"Cart","Message":"no stock"}',
                "error",
                {**_MESSAGE, "logger": "Cart"},
            ),
        ),
    ),
    JsonFormat(
        name="monolog",
        title="Monolog",
        names={"level": ("level_name",), "time": ("datetime",)},
        samples=(
            FormatSample(
                f'{{"message":"no stock","level":400,"level_name":"ERROR","datetime":"{_TIME}"}}',
                "error",
                _CORE,
            ),
        ),
    ),
    JsonFormat(
        name="logback",
        title="Logback and Log4j",
        names={
            "time": ("@timestamp", "timeMillis"),
            "message": ("formattedMessage",),
            "logger": ("logger_name", "loggerName"),
            "exception": ("stack_trace",),
            "trace_id": ("traceId",),
            "span_id": ("spanId",),
        },
        samples=(
            FormatSample(
                f'{{"@timestamp":"{_TIME}","message":"no stock",'
                '"logger_name":"Cart","level":"WARN"}',
                "warning",
                {**_CORE, "logger": "Cart"},
            ),
        ),
    ),
    JsonFormat(
        name="ecs",
        title="Elastic Common Schema",
        names={
            "level": ("log.level",),
            "logger": ("log.logger",),
            "exception": ("error.stack_trace",),
            "trace_id": ("trace.id",),
            "span_id": ("span.id",),
        },
        samples=(
            FormatSample(
                f'{{"@timestamp":"{_TIME}","log.level":"ERROR","message":"no stock"}}',
                "error",
                _CORE,
            ),
        ),
    ),
    JsonFormat(
        name="journald",
        title="journalctl -o json",
        is_wrapper=True,
        keys=("MESSAGE",),
        names={
            "time": ("__REALTIME_TIMESTAMP",),
            "service": ("CONTAINER_NAME", "SYSLOG_IDENTIFIER", "_SYSTEMD_UNIT"),
            "host": ("_HOSTNAME",),
            "pid": ("_PID",),
        },
        numbers={"PRIORITY": {str(code): name for code, name in enumerate(_SYSLOG_LEVELS)}},
        routine=(
            *("PRIORITY", "__CURSOR", "__MONOTONIC_TIMESTAMP", "__SEQNUM", "__SEQNUM_ID"),
            *("_BOOT_ID", "_MACHINE_ID", "_STREAM_ID", "_CAP_EFFECTIVE", "_SELINUX_CONTEXT"),
            *("_SYSTEMD_CGROUP", "_SYSTEMD_SLICE", "_SYSTEMD_INVOCATION_ID", "_RUNTIME_SCOPE"),
            *("_SOURCE_REALTIME_TIMESTAMP", "SYSLOG_TIMESTAMP", "SYSLOG_FACILITY", "_TRANSPORT"),
        ),
        samples=(
            FormatSample(
                '{"PRIORITY":"3","SYSLOG_IDENTIFIER":"cart","MESSAGE":"no stock"}',
                "error",
                {**_MESSAGE, "service": "cart"},
            ),
        ),
    ),
    JsonFormat(
        name="docker",
        title="Docker's json-file",
        is_wrapper=True,
        keys=("log", "stream"),
        samples=(
            FormatSample(
                f'{{"log":"no stock\\n","stream":"stderr","time":"{_TIME}"}}',
                None,
                {**_CORE, "stream": "stderr"},
            ),
        ),
    ),
    TextFormat(
        name="cri",
        title="CRI (containerd and CRI-O)",
        is_wrapper=True,
        literal=" std",
        pattern=rf"(?P<time>{_ISO}) (?P<stream>stdout|stderr) (?P<logtag>[PF])(?: |\Z)",
        routine=("logtag",),
        samples=(FormatSample(f"{_TIME} stderr F no stock", None, {**_CORE, "stream": "stderr"}),),
    ),
    TextFormat(
        name="kubectl",
        title="kubectl logs --prefix or --timestamps",
        is_wrapper=True,
        pattern=rf"\[pod/(?P<pod>[\w.-]++)/(?P<container>[\w.-]++)\] |(?P<time>{_NANOSECONDS}) ",
        samples=(
            FormatSample("[pod/cart-7d9f/app] no stock", None, {**_MESSAGE, "pod": "cart-7d9f"}),
            FormatSample("2026-01-31T12:00:00.123456789Z no stock", None, _MESSAGE),
        ),
    ),
    TextFormat(
        name="compose",
        title="docker compose logs",
        is_wrapper=True,
        literal=" |",
        pattern=rf"(?=[\w.-]++ ++\|)(?!{_LEVEL} )"
        r"(?P<container>(?P<service>[a-zA-Z][\w.-]{0,127}?)[-_]\d{1,4}"
        r"|(?P<service2>[a-zA-Z][\w.-]*+))"
        r" ++\|(?: |\Z)",
        samples=(
            FormatSample("cart-1  | no stock", None, {**_MESSAGE, "service": "cart"}),
            FormatSample("cart    | no stock", None, {"service": "cart", "container": "cart"}),
        ),
    ),
    TextFormat(
        name="rfc5424",
        title="syslog (RFC 5424)",
        is_wrapper=True,
        literal="0>",
        pattern=r"<(?P<priority>\d{1,3})>1 (?P<time>\S++) (?P<host>\S++) (?P<service>\S++) "
        rf'(?P<pid>\S++) (?P<msgid>\S++) (?:-|(?P<_pairs>(?:\[(?:[^\]"]++|"{QUOTED}")*+\])++)) ?',
        codes=_PRIORITY,
        routine=("priority", "tzKnown", "isSynced", "syncAccuracy"),
        samples=(
            FormatSample(
                f'<11>1 {_TIME} web cart 7 - [order@1 item="tea"] no stock',
                "error",
                {**_CORE, "host": "web", "service": "cart", "pid": "7", "item": "tea"},
            ),
        ),
    ),
    TextFormat(
        name="rfc3164",
        title="syslog (RFC 3164) and its files",
        is_wrapper=True,
        pattern=r"(?:<(?P<priority>\d{1,3})>)?"
        rf"(?:(?P<time>(?P<_bsd>[A-Z][a-z]{{2}}  ?\d\d? \d\d:\d\d:\d\d(?:\.\d{{1,9}})?)|{_ISO}) "
        # Daemons write offsets. Without this, "...00Z request failed: ..." would name a host.
        r"(?(priority)|(?:(?<!Z )|(?=\S++ [^\s\[]++\[\d++\]:)))"
        rf"(?!{_LEVEL}[ :])(?:(?P<host>\w[\w.:-]*+)(?<!:) ++(?!{_UPPER})|(?(priority)|(?!)))"
        r"|(?(priority)|(?!)))"
        rf"(?:(?!{_LEVEL}:)(?P<service>[\w/(][\w./()@-]*+)(?:\[(?P<pid>\d++)\])?:(?: |\Z)"
        r"|(?(priority)|(?(_bsd)|(?!))))",
        codes=_PRIORITY,
        routine=("priority",),
        samples=(
            FormatSample(
                "<28>Jan 31 12:00:00 web cart[7]: no stock",
                "warning",
                {**_MESSAGE, "host": "web", "service": "cart", "pid": "7"},
            ),
            FormatSample("<131>Jan 31 12:00:00 cart[7]: no stock", "error", {"service": "cart"}),
            FormatSample(f"{_TIME} web cart[7]: no stock", None, {**_CORE, "service": "cart"}),
        ),
    ),
    TextFormat(
        name="access",
        title="Access logs of nginx, Apache, gunicorn, Flask and Django",
        literal="0] ",
        pattern=r"(?:(?:(?P<server>[\w.-]++:\d++) )?(?P<client>[^\s,]*+)"
        r"(?:, ?(?P<proxies>(?:[^\s,]++|, ?)++))? - (?P<user>[^\[\n]{1,128}?) "
        r"|(?P<client2>\S++) (?P<ident>\S++) (?P<user2>\S++) )?"
        r"\[(?P<time>\d\d/\w{3}/\d{4}[: ]\d\d:\d\d:\d\d(?: [-+]\d{4})?)\] "
        rf'"(?P<message>{_REQUEST}|{QUOTED})" (?P<status>\d{{3}}) (?P<bytes>\d++|-)'
        rf'(?: "(?P<referer>{QUOTED})" "(?P<user_agent>{QUOTED})")?(?: "-")? ?(?P<rest>.*)',
        codes=_STATUS,
        routine=_IN_REQUEST,
        samples=(
            FormatSample(
                '10.0.0.7 - - [31/Jan/2026:12:00:00 +0000] "GET /cart?id=7 HTTP/1.1" 502 157 "-" '
                '"curl/8.5.0"',
                "error",
                {**_ACCESS, "query": "id=7", "bytes": "157", "user_agent": "curl/8.5.0"},
            ),
            FormatSample(
                '::1 - kim [31/Jan/2026:13:00:00 +0100] "-" 408 -', "warning", {"user": "kim"}
            ),
        ),
    ),
    TextFormat(
        name="uvicorn",
        title="uvicorn's access lines",
        literal=" - ",
        pattern=rf"(?:INFO: +)?(?P<client>\S{{0,64}}?)(?::(?P<client_port>\d++))? - "
        rf'"(?P<message>{_REQUEST})" '
        r"(?P<status>\d{3})\b ?(?P<reason>[A-Za-z' -]*+\Z)?(?P<rest>.*)",
        codes=_STATUS,
        routine=(*_IN_REQUEST, "client_port"),
        samples=(
            FormatSample(
                'INFO:     10.0.0.7:50312 - "GET /cart HTTP/1.1" 502 Bad Gateway', "error", _ACCESS
            ),
        ),
    ),
    TextFormat(
        name="haproxy",
        title="HAProxy's HTTP log",
        literal="0] ",
        pattern=r"(?=\S++ \[)(?P<client>\S{1,64}):(?P<client_port>\d++) "
        r"\[(?P<time>\d\d/\w{3}/\d{4}:\d\d:\d\d:\d\d\.\d{3})\] "
        r"(?P<frontend>[^\s~]++)~? (?P<backend>[^\s/]++)/(?P<server>\S++) "
        r"(?P<timers>(?:-?\d++/){4}\+?(?P<duration_ms>\d++)) (?P<status>\d{3}|-1|0) "
        r"\+?(?P<bytes>\d++) (?P<request_cookie>\S++) (?P<response_cookie>\S++) "
        r"(?P<termination_state>[-A-Za-z]{4}) (?P<connection_counts>[\d/+]++) "
        r"(?P<queue_lengths>[\d/]++) (?:(?P<captured_headers>\{[^}]*+\}(?: \{[^}]*+\})?) )?"
        # HTTP/2 requests have a whole URL, and HAProxy truncates a long one.
        r'"(?P<message>(?:(?P<method>[A-Z]++) (?:https?://[^\s/"]++)?(?P<path>[^\s?"]++)'
        r'(?:\?(?P<query>[^\s"]*+))?(?: (?P<protocol>HTTP/[\d.]++))?)?[^"]*+)"? ?(?P<rest>.*)',
        codes=_STATUS,
        routine=(*_IN_REQUEST, "client_port", "connection_counts", "queue_lengths"),
        samples=(
            FormatSample(
                "10.0.0.7:50312 [31/Jan/2026:12:00:00.123] web shop/cart1 0/0/1/-1/12 502 217 - - "
                'SH-- 1/1/0/0/0 0/0 "GET /cart?id=7 HTTP/1.1"',
                "error",
                {**_ACCESS, "backend": "shop", "server": "cart1", "duration_ms": "12"},
            ),
            FormatSample(
                "::1:50312 [31/Jan/2026:12:00:00.123] web~ shop/<NOSRV> 0/-1/-1/-1/+0 403 +49 - - "
                'PR-- 1/1/0/0/0 0/0 {curl/8.5.0} "GET https://shop/cart?id=',
                "warning",
                {"client": "::1", "frontend": "web", "path": "/cart"},
            ),
        ),
    ),
    TextFormat(
        name="nginx",
        title="nginx's error log",
        literal="0#0",
        pattern=r"(?P<time>\d{4}/\d\d/\d\d \d\d:\d\d:\d\d) \[(?P<level>[a-z]++)\] "
        r"(?P<pid>\d++)#\d++: (?:\*(?P<connection>\d++) )?"
        r"(?:(?P<message>.*?), client: (?P<client>[^,]++), server: (?P<server>[^,]*+)"
        rf'(?:, request: "(?:{_REQUEST}|(?P<request>[^"]*+))")?'
        r'(?:, upstream: "(?P<upstream>[^"]*+)")?(?:, host: "(?P<http_host>[^"]*+)")?'
        r'(?:, referrer: "(?P<referer>[^"]*+)")?(?P<rest>.*))?',
        routine=("protocol",),
        samples=(
            FormatSample(
                "2026/01/31 12:00:00 [error] 7#7: *3 no stock, client: 10.0.0.7, server: _, "
                'request: "GET /cart HTTP/1.1", host: "shop"',
                "error",
                {**_MESSAGE, "client": "10.0.0.7", "path": "/cart", "http_host": "shop"},
            ),
        ),
    ),
    TextFormat(
        name="apache",
        title="Apache's error log",
        literal="0] [",
        pattern=r"\[(?P<time>\w{3} \w{3} [ \d]\d [\d:.]{8,15} \d{4})\] "
        rf"\[(?:(?P<logger>\w*+):)?(?P<level>{_LEVEL})\] "
        r"(?:\[pid (?P<pid>\d++)(?::tid (?P<thread>\d++))?\] )?"
        r"(?:(?=[^\[\n]{0,200}+\[client (?P<client>[^\]\s]{1,64}?)(?::\d++)?\]))?"
        r"(?:\[client [^\]\s]{1,64}\] )?",
        samples=(
            FormatSample(
                "[Sat Jan 31 12:00:00.123456 2026] [proxy:error] [pid 7:tid 9] "
                "[client 10.0.0.7:50312] no stock",
                "error",
                {**_MESSAGE, "logger": "proxy", "pid": "7", "client": "10.0.0.7"},
            ),
        ),
    ),
    TextFormat(
        name="postgresql",
        title="PostgreSQL",
        literal=":  ",
        pattern=r"(?P<time>\d{4}-\d\d-\d\d \d\d:\d\d:\d\d(?:\.\d++)? (?:[A-Z]{3,5}|[-+]\d++)) "
        r"\[(?P<pid>\d++)(?:-\d++)?\]:? "
        r"(?:(?P<user>[^\s@]*+)@(?P<database>\S*+) |(?P<session>[^\n]{1,200}?) ??)??"
        r"(?:(?:(?P<level>DEBUG|INFO|NOTICE|WARNING|ERROR|FATAL|PANIC)|(?P<_code>LOG))"
        r"|(?P<part>DETAIL|HINT|QUERY|CONTEXT|LOCATION|STATEMENT)):  "
        r"(?:(?=duration: (?P<duration_ms>[\d.]++) ms))?",
        codes=Codes("_code", {"info": "LOG"}, "%s:  "),
        routine=("duration_ms",),
        samples=(
            FormatSample(
                "2026-01-31 12:00:00.123 UTC [7] kim@shop ERROR:  no stock",
                "error",
                {**_MESSAGE, "pid": "7", "user": "kim", "database": "shop"},
            ),
            FormatSample(
                "2026-01-31 13:00:00.123 CET [7] LOG:  duration: 912.5 ms",
                "info",
                {"duration_ms": "912.5"},
            ),
            FormatSample(
                "2026-01-31 12:00:00.123 UTC [7] STATEMENT:  SELECT 1", None, {"part": "STATEMENT"}
            ),
        ),
    ),
    TextFormat(
        name="mysql",
        title="MySQL and MariaDB",
        literal="0 [",
        pattern=rf"(?P<time>{_ISO}|\d{{4}}-\d\d-\d\d [ \d]\d:\d\d:\d\d) (?P<thread>\d++) "
        r"\[(?:(?P<level>ERROR|Warning)|(?P<_code>Note|System))\] "
        r"(?:\[(?P<code>MY-\d++)\] \[(?P<logger>\w++)\] )?",
        codes=Codes("_code", {"info": "Note|System"}, r"\[%s\]"),
        samples=(
            FormatSample(
                f"{_TIME} 0 [ERROR] [MY-012574] [InnoDB] no stock",
                "error",
                {**_CORE, "code": "MY-012574", "logger": "InnoDB"},
            ),
            FormatSample("2026-01-31 12:00:00 0 [Note] no stock", "info", _MESSAGE),
        ),
    ),
    TextFormat(
        name="redis",
        title="Redis and Valkey",
        literal=" 00:00:00.000 ",
        pattern=r"(?P<pid>\d++):(?P<role>[MSCX]) "
        r"(?P<time>\d\d \w{3} \d{4} \d\d:\d\d:\d\d\.\d{3}) "
        rf"(?=(?P<_code>{_REDIS_FAILURE}|[-.*#] )). ",
        codes=Codes(
            "_code",
            {"debug": "[-.] ", "notice": "[*] ", "warning": "# ", "error": _REDIS_FAILURE},
            r"\.\d\d\d %s",
        ),
        samples=(
            FormatSample(
                "7:M 31 Jan 2026 12:00:00.123 # no stock", "warning", {**_MESSAGE, "role": "M"}
            ),
            FormatSample(
                "7:M 31 Jan 2026 12:00:00.123 # Failed listening on port 6379", "error", {}
            ),
            FormatSample(
                "7:M 31 Jan 2026 12:00:00.123 # Can't save in background: fork", "error", {}
            ),
        ),
    ),
    TextFormat(
        name="klog",
        title="klog and glog",
        literal="0000 00:00:00.",
        pattern=r"(?P<_code>[DIWEF])(?P<time>(?:\d{4}){1,2} \d\d:\d\d:\d\d\.\d++) ++"
        r"(?P<pid>\d++) (?P<caller>[^\s\]]++)\] ?",
        codes=Codes("_code", _LETTERS, r"%s\d{4,8} \d\d:"),
        samples=(
            FormatSample(
                "E0131 12:00:00.123456       7 cart.go:42] no stock",
                "error",
                {**_MESSAGE, "caller": "cart.go:42"},
            ),
        ),
    ),
    TextFormat(
        name="zap",
        title="zap's console format",
        literal=".go:0",
        pattern=rf"(?=\S++\t)(?P<time>{_ISO}|\d[\d.e+]{{9,24}}+)\t(?P<level>{_LEVEL})\t"
        r"(?:(?P<logger>\S++)\t)??(?P<caller>[^\s:]++(?<=\.go):\d++)\t"
        r"(?:(?P<message>[^\t\n]++)(?:\t(?P<_json>\{[^\n]*+))?"
        r"(?:\n(?P<exception>\S++\r?\n\t.*+))?\Z)?",
        samples=(
            FormatSample(
                f'{_TIME}\tERROR\tshop/cart.go:42\tno stock\t{{"status": 502}}\n'
                "main.pay\n\t/shop/cart.go:42",
                "error",
                {
                    **_CORE,
                    "caller": "shop/cart.go:42",
                    "status": "502",
                    "exception": "main.pay\n\t/shop/cart.go:42",
                },
            ),
            FormatSample(
                f"{_TIME}\tinfo\tshop\tcart.go:42\tno stock", "info", {**_CORE, "logger": "shop"}
            ),
        ),
    ),
    TextFormat(
        name="php",
        title="PHP's error log",
        literal="php ",
        pattern=r"(?:\[(?P<time>\d\d-\w{3}-\d{4} \d\d:\d\d:\d\d(?: UTC)?)"
        r"(?: (?P<time_zone>[\w/+:-]++))?\] )?PHP (?:(?P<level>Fatal) error"
        r"|(?:Parse|Recoverable fatal|Catchable fatal) (?P<level2>error)"
        r"|(?P<level3>Warning|Notice)|(?P<_code>Deprecated)): ++",
        codes=Codes("_code", {"notice": "Deprecated"}, "php %s"),
        samples=(
            FormatSample(
                "[31-Jan-2026 12:00:00 UTC] PHP Fatal error:  no stock", "critical", _MESSAGE
            ),
            FormatSample(
                "[31-Jan-2026 12:00:00 Europe/London] PHP Warning:  no stock", "warning", {}
            ),
            FormatSample("PHP Parse error:  no stock", "error", _MESSAGE),
            FormatSample("PHP Deprecated:  no stock", "notice", _MESSAGE),
        ),
    ),
    TextFormat(
        name="logcat",
        title="Android's logcat",
        literal=" 00:00:00.000 ",
        pattern=r"(?P<time>\d\d-\d\d \d\d:\d\d:\d\d\.\d{3}) ++(?P<pid>\d++) ++(?P<thread>\d++) "
        r"(?P<_code>[VDIWEF]) (?:(?P<logger>[^\s:]++) *+: )?",
        codes=Codes("_code", {"trace": "V", **_LETTERS}, r"\.\d\d\d +\d+ +\d+ %s "),
        samples=(
            FormatSample("01-31 12:00:00.123     7     9 E Cart: no stock", "error", _MESSAGE),
        ),
    ),
    TextFormat(
        name="celery",
        title="Celery",
        literal=",000: ",
        pattern=r"\[(?P<time>[\d-]{10} [\d:]{8},\d{3}): "
        r"(?P<level>[A-Z]++)/(?P<process>[^\]\n]++)\] "
        r"(?:(?=(?:Task )?(?P<task>[\w.]++)\[(?P<task_id>[\w-]{36})\]))?",
        routine=("task", "task_id"),
        samples=(
            FormatSample(
                "[2026-01-31 12:00:00,123: ERROR/MainProcess] no stock",
                "error",
                {**_MESSAGE, "process": "MainProcess"},
            ),
        ),
    ),
    TextFormat(
        name="dotnet-console",
        title=".NET's console",
        pattern=r"(?:(?P<level>trce|dbug|info|warn|crit)|(?P<_code>fail)): "
        r"(?P<logger>[\w.]++)\[\d++\]\s*+",
        codes=Codes("_code", {"error": "fail"}, "%s: ", literal="fail: "),
        samples=(FormatSample("fail: Shop.Cart[0]\n      no stock", "error", _MESSAGE),),
    ),
    TextFormat(
        name="python-traceback",
        title="Python's tracebacks",
        literal="(most recent call last)",
        pattern=r"(?=(?: *+\+ Exception Group )?(?P<_code>Traceback) \(most recent call last\):)",
        codes=Codes("_code", {"error": "Traceback"}, r"%s \(most"),
        samples=(
            FormatSample(
                'Traceback (most recent call last):\n  File "cart.py", line 3\nEmpty: tea',
                "error",
                {},
            ),
        ),
    ),
    TextFormat(
        name="exception",
        title="Uncaught exceptions of Java and .NET",
        literal="exception",
        pattern=r'(?=Exception in thread "|Unhandled [eE]xception[.:]'
        r"|[\w.$]++(?<=Exception)(?:: |\r?\n|\Z))"
        r"(?=.*?(?P<_code>[eE]xception))",
        codes=Codes("_code", {"error": "[eE]xception"}, r'%s(?!\\*":)'),
        samples=(
            FormatSample(
                'Exception in thread "main" shop.NoStock\n\tat Cart.pay(Cart.java:3)', "error", {}
            ),
        ),
    ),
    TextFormat(
        name="error",
        title="Uncaught errors of JavaScript, Java and Python",
        pattern=r"(?=(?:[\w.$]++(?<=\w(?P<level>Error))|fatal (?P<level2>error))(?: \[\w++\])?: )",
        samples=(FormatSample("TypeError: no stock\n    at pay (cart.js:3:9)", "error", {}),),
    ),
    TextFormat(
        name="node",
        title="Crashes of Node.js",
        pattern=r"(?=(?:/|node:|file:)(?:[^\n]*+\n){2}[ \t]*+\^++\n++\w*?(?P<level>Error)\b)",
        samples=(FormatSample("/cart.js:3\npay()\n^\n\nTypeError: no stock", "error", {}),),
    ),
    TextFormat(
        name="java-util-logging",
        title="java.util.logging",
        pattern=r"(?P<time>[A-Z][a-z]{2} \d\d, \d{4} \d\d?:\d\d:\d\d [AP]M) "
        rf"(?P<logger>\S++)(?: \S++)?\r?\n(?P<level>{_UPPER}): ",
        samples=(
            FormatSample(
                "Jan 31, 2026 12:00:00 PM shop.Cart pay\nSEVERE: no stock",
                "error",
                _MESSAGE | {"time": "Jan 31, 2026 12:00:00 PM"},
            ),
        ),
    ),
    TextFormat(
        name="panic",
        title="Panics of Go and Rust",
        literal="panic",
        pattern=r"(?=(?:thread '[^'\n]*+' (?:\(\d++\) )?)?(?P<_code>panic)(?:: |ked at ))",
        codes=Codes("_code", {"error": "panic"}, "%s"),
        samples=(FormatSample("panic: no stock\n\ngoroutine 1 [running]:", "error", {}),),
    ),
    TextFormat(
        name="level-first",
        title="Text that starts with a level",
        pattern=rf"(?:(?={_UPPER}|\w++:)|\[ ?(?=\w++ *+\]))(?P<level>{_LEVEL}){_LEVEL_END}"
        rf"(?::(?P<logger>[\w.]++):|{_AFTER_LEVEL}(?:\[?(?P<time>{TIME_SYNTAX})\]?{_GAP})?)",
        samples=(
            FormatSample("ERROR:shop.cart:no stock", "error", {**_MESSAGE, "logger": "shop.cart"}),
            FormatSample(f"[warn] {_TIME} no stock", "warning", _CORE),
        ),
    ),
    TextFormat(
        name="time-first",
        title="Text that starts with a time, as from Python's logging and Log4j",
        pattern=rf"\[?(?P<time>{TIME_SYNTAX}|\d\d?:\d\d(?::\d\d(?:[.,]\d++)?|[AP]M))\]?{_GAP}"
        rf"(?:(?:(?!{_LEVEL}{_LEVEL_END}|\[ ?{_LEVEL} *+\])"
        r"(?:\[?(?P<pid>\d++)\]? ++|\[(?P<thread>[^\]\n]{1,80}+)\] ++"
        r"|(?P<logger>[\w.]{1,128})(?: - |\.(?=[A-Z]++: ))))?"
        r"[\[(<]? ?(?!(?<!- )(?<!\] )\w[a-z]++ [a-z])"
        rf"(?P<level2>{_LEVEL}){_LEVEL_END}{_AFTER_LEVEL}"
        r"(?:(?P<logger2>[a-z]\w*+(?:\.[\w$]++)++)(?::| -) )?"
        # A level that may be part of a sentence stays in the message.
        rf"|{_NO_LEVEL_PAIR}(?=[^\n\"{{]{{0,100}}?{_DISTINCT_LEVEL}"
        rf"|(?:\S++ (?=\w++:)|\d++ )?(?P<level3>(?i:{_PLAIN_LEVELS}))[ :])|(?<=[\s|]))",
        samples=(
            FormatSample("2026-01-31 12:00:00,123 ERROR no stock", "error", _MESSAGE),
            FormatSample(
                "2026-01-31 12:00:00,123 - shop.cart - WARNING - no stock",
                "warning",
                {**_MESSAGE, "logger": "shop.cart"},
            ),
            FormatSample(
                "12:00:00.123 [main] ERROR shop.Cart - no stock",
                "error",
                {**_MESSAGE, "thread": "main", "logger": "shop.Cart"},
            ),
            FormatSample(
                "[2026-01-31 12:00:00 +0000] [7] [CRITICAL] no stock",
                "critical",
                {**_MESSAGE, "pid": "7"},
            ),
            FormatSample(f"[{_TIME}] shop.ERROR: no stock", "error", {**_CORE, "logger": "shop"}),
            FormatSample("[12:00:00 FTL] no stock", "critical", _MESSAGE),
        ),
    ),
    TextFormat(
        name="time-and-level",
        title="Other text with a time and a level near its start",
        pattern=rf"(?=(?>(?:[^\s=\"]{{1,80}}+[ \t]{{1,24}}+){{1,6}}?\[?(?P<time>{TIME_SYNTAX}))"
        rf"{_NO_LEVEL_PAIR}[^\n\"{{]{{0,100}}?{_DISTINCT_LEVEL})",
        routine=("time",),
        samples=(FormatSample(f"E, [{_TIME} #7] ERROR -- : no stock", "error", {"time": _TIME}),),
    ),
    Format(
        name="logfmt",
        title="logfmt, and pairs in any text",
        samples=(
            FormatSample(
                f'ts={_TIME} level=error msg="no stock" err="item \\"tea\\" is gone"',
                "error",
                {**_CORE, "err": 'item "tea" is gone'},
            ),
            FormatSample(
                "call failed (status=503, user=kim)", None, {"status": "503", "user": "kim"}
            ),
        ),
    ),
)

#: Every line of a text format matches the first pattern at its start, or contains the second. Most
#: messages do neither. Each alternative of the second begins with a literal, which is much faster.
TEXT_FORMAT_START = rf"(?=[A-Z]{{3}}){_UPPER}"
TEXT_FORMAT_PART = (
    r':|\[|<|\||"|\^|xception|ked at |\.\d\d\.\d|-(?<=\d{6}-)\d|T(?<=\d{6}T)\d| \d(?<=\d{6} \d)'
)

JSON_FORMATS = [row for row in FORMATS if isinstance(row, JsonFormat)]
TEXT_FORMATS = [row for row in FORMATS if isinstance(row, TextFormat)]
#: The names that loggers use for each core field. They apply if a line lacks the field.
ALIASES = {
    name: tuple(alias for other in JSON_FORMATS for alias in other.names.get(name, ()))
    for row in JSON_FORMATS
    for name in row.names
}
