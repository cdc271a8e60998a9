"""The formats of loggers and collectors that write JSON."""

from millstream_server.logs.formats.rows import (
    Codes,
    Format,
    FormatSample,
    JsonFormat,
)
from millstream_server.logs.formats.stack_traces import STACK_KEY
from millstream_server.logs.formats.table.shared import (
    BEFORE_VALUE,
    LEVEL_LETTERS,
    MESSAGE,
    MESSAGE_AND_TIME,
    SAMPLE_TIME,
    SYSLOG_LEVELS,
)

_SIX_LEVELS = ("trace", "debug", "info", "warning", "error", "critical")

ROWS: tuple[Format, ...] = (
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
                f'{{"timestamp":"{SAMPLE_TIME}","level":"error","event":"no stock"}}',
                "error",
                MESSAGE_AND_TIME,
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
                    **MESSAGE,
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
        samples=(FormatSample('{"message":"no stock","severity_number":17}', "error", MESSAGE),),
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
                {**MESSAGE, "exception": "at pay"},
            ),
            FormatSample(
                f'{{"hostname":"web","level":40,"msg":"no stock","time":"{SAMPLE_TIME}","v":0}}',
                "warning",
                {**MESSAGE_AND_TIME, "host": "web"},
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
                {**MESSAGE, "status": "502", "@fields.status": "502"},
            ),
            FormatSample(
                '{"level":"error","message":"no stock","stack":"Error: tea\\n    at pay"}',
                "error",
                {**MESSAGE, "exception": "Error: tea\n    at pay"},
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
                '{"level":"warn","time":1769860800,"message":"no stock"}', "warning", MESSAGE
            ),
            FormatSample(
                f'{{"time":"{SAMPLE_TIME}","level":"ERROR+4","msg":"no stock"}}',
                "error",
                MESSAGE_AND_TIME,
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
            FormatSample(
                f'{{"@t":"{SAMPLE_TIME}","@mt":"no stock","@l":"Error"}}', "error", MESSAGE_AND_TIME
            ),
            FormatSample(f'{{"@t":"{SAMPLE_TIME}","@m":"no stock"}}', "info", MESSAGE_AND_TIME),
            FormatSample(
                f'{{"Timestamp":"{SAMPLE_TIME}","Level":"Verbose","MessageTemplate":"no stock"}}',
                "trace",
                MESSAGE_AND_TIME,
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
                {**MESSAGE, "logger": "Cart"},
            ),
        ),
    ),
    JsonFormat(
        name="monolog",
        title="Monolog",
        names={"level": ("level_name",), "time": ("datetime",)},
        samples=(
            FormatSample(
                '{"message":"no stock","level":400,"level_name":"ERROR",'
                f'"datetime":"{SAMPLE_TIME}"}}',
                "error",
                MESSAGE_AND_TIME,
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
                f'{{"@timestamp":"{SAMPLE_TIME}","message":"no stock",'
                '"logger_name":"Cart","level":"WARN"}',
                "warning",
                {**MESSAGE_AND_TIME, "logger": "Cart"},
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
                f'{{"@timestamp":"{SAMPLE_TIME}","log.level":"ERROR","message":"no stock"}}',
                "error",
                MESSAGE_AND_TIME,
            ),
        ),
    ),
    JsonFormat(
        name="hclog",
        title="Vault, Consul, Nomad and Terraform",
        names={"level": ("@level",), "logger": ("@module",)},
        samples=(
            FormatSample(
                '{"@level":"error","@message":"no stock","@module":"core"}',
                "error",
                {**MESSAGE, "logger": "core"},
            ),
        ),
    ),
    JsonFormat(
        name="postgresql-json",
        title="PostgreSQL's jsonlog",
        names={"level": ("error_severity",)},
        samples=(
            FormatSample('{"error_severity":"ERROR","message":"no stock"}', "error", MESSAGE),
        ),
    ),
    JsonFormat(
        name="mongodb",
        title="MongoDB",
        literal="$date",
        keys=("ctx", "t", "s", "c"),
        lifted={"time": ("t", "$date"), "logger": ("c",), "thread": ("ctx",)},
        codes=Codes("s", {**LEVEL_LETTERS, "debug": "D[1-5]?"}, rf'"s{BEFORE_VALUE}%s'),
        samples=(
            FormatSample(
                f'{{"t":{{"$date":"{SAMPLE_TIME}"}},"s":"E",  "c":"STORAGE","ctx":"conn1",'
                '"msg":"no stock"}',
                "error",
                {**MESSAGE_AND_TIME, "logger": "STORAGE", "thread": "conn1"},
            ),
        ),
    ),
    JsonFormat(
        name="nextcloud",
        title="Nextcloud and ownCloud",
        literal="remoteaddr",
        keys=("remoteAddr", "reqId", "app", "level"),
        codes=Codes(
            "level",
            {name: str(code) for code, name in enumerate(_SIX_LEVELS[1:])},
            rf"level{BEFORE_VALUE}%s\b",
        ),
        samples=(
            FormatSample(
                '{"reqId":"a1","level":3,"remoteAddr":"::1","app":"core","message":"no stock"}',
                "error",
                MESSAGE,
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
        numbers={"PRIORITY": {str(code): name for code, name in enumerate(SYSLOG_LEVELS)}},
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
                {**MESSAGE, "service": "cart"},
            ),
        ),
    ),
    JsonFormat(
        name="nginx-json",
        title="Other JSON with the variables of nginx",
        names={"time": ("time_iso8601", "time_local")},
        samples=(
            FormatSample(
                '{"time_iso8601":"2026-01-31T12:00:00+00:00","protocol":"TCP"}',
                None,
                {"time": "2026-01-31T12:00:00+00:00"},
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
                f'{{"log":"no stock\\n","stream":"stderr","time":"{SAMPLE_TIME}"}}',
                None,
                {**MESSAGE_AND_TIME, "stream": "stderr"},
            ),
        ),
    ),
)
