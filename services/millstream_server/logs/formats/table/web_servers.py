"""The access logs and error logs of web servers and proxies."""

from millstream_server.logs.formats.rows import (
    Codes,
    Format,
    FormatSample,
    TextFormat,
)
from millstream_server.logs.formats.table.shared import (
    LEVEL,
    MESSAGE,
    QUOTED,
    SAMPLE_TIME,
    STATUS_LEVELS,
)

# A status follows the quoted request, or precedes HAProxy's bytes, cookies and termination state.
# uWSGI and Gin end it with a sign. With a shared context, a scan needs one pass for all of them.
_STATUS = Codes(
    "status",
    STATUS_LEVELS,
    r' %s(?:(?<=" \d\d\d)| \+?\d+ [^ ]+ [^ ]+ [-a-z]{4} |\)| \|)',
)
_REQUEST = (
    r'(?P<method>[A-Z]++) (?P<path>(?:[^\s?"\\]++|\\.| (?!HTTP/))++)'
    r"(?:\?(?P<query>(?:\S++| (?!HTTP/))*+))? "
    r"(?P<protocol>HTTP/[\d.]++)"
)
_FROM_TIME = (
    r"\[(?P<time>\d\d/\w{3}/\d{4}[: ]\d\d:\d\d:\d\d(?: [-+]\d{4})?)\] "
    rf'"(?P<message>{_REQUEST}|{QUOTED})" (?P<status>\d{{3}}) (?P<bytes>\d++|-)'
    rf'(?: "(?P<referer>{QUOTED})" "(?P<user_agent>{QUOTED})")?(?: "-")? ?(?P<rest>.*)'
)
_IN_REQUEST = ("query", "protocol")
_ACCESS = {"method": "GET", "path": "/cart", "status": "502", "client": "10.0.0.7"}


ROWS: tuple[Format, ...] = (
    TextFormat(
        name="access",
        title="Access logs of nginx, Apache, gunicorn, Flask and Django",
        literal="0] ",
        pattern=r"(?:(?:(?P<server>[\w.-]++:\d++) )?(?P<client>[^\s,]*+)"
        r"(?:, ?(?P<proxies>(?:[^\s,]++|, ?)++))? - (?P<user>[^\[\n]{1,128}?) "
        r"|(?P<client2>\S++) (?P<ident>\S++) (?P<user2>\S++) )?" + _FROM_TIME,
        codes=_STATUS,
        quotes_request=True,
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
        name="access-vhost",
        title="Access logs that begin with a virtual host",
        literal="0] ",
        pattern=r"(?P<server>(?:[\w-]++\.)++[a-z]++|localhost) (?P<client>[\da-f.:]++) - "
        rf"(?P<user>\S++) {_FROM_TIME}",
        codes=_STATUS,
        quotes_request=True,
        routine=_IN_REQUEST,
        samples=(
            FormatSample(
                'shop.example 10.0.0.7 - - [31/Jan/2026:12:00:00 +0000] "GET /cart HTTP/1.1" 502 9',
                "error",
                {**_ACCESS, "server": "shop.example"},
            ),
        ),
    ),
    TextFormat(
        name="envoy",
        title="Access logs of Envoy and Istio",
        literal="0z] ",
        pattern=r"\[(?P<time>\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d\.\d{3}Z)\] "
        rf'"(?P<message>{_REQUEST})" (?P<status>\d{{3}}|0) (?P<response_flags>[A-Z,-]++) '
        # Istio adds three columns.
        r'(?:(?P<response_details>\S++ \S++ "[^"]*+") )?'
        r"(?P<bytes_received>\d++) (?P<bytes>\d++) (?P<duration_ms>\d++) (?P<rest>.*)",
        codes=_STATUS,
        quotes_request=True,
        routine=_IN_REQUEST,
        samples=(
            FormatSample(
                f'[{SAMPLE_TIME}] "GET /cart HTTP/1.1" 503 UF 0 91 12 - "-" "curl/8.5.0"',
                "error",
                {"path": "/cart", "response_flags": "UF", "duration_ms": "12"},
            ),
            FormatSample(
                f'[{SAMPLE_TIME}] "GET /cart HTTP/2" 200 - via_upstream - "-" 0 91 12 11 "-"',
                "info",
                {"bytes": "91", "duration_ms": "12"},
            ),
        ),
    ),
    TextFormat(
        name="uwsgi",
        title="uWSGI's access lines",
        literal="0] ",
        pattern=r"\[pid: (?P<pid>\d++)\|[^\]]*+\] (?P<client>\S*+) \((?P<user>[^)]*+)\) \{[^}]*+\} "
        r"\[(?P<time>\w{3} \w{3} [ \d]\d [\d:]{8} \d{4})\] "
        r"(?P<message>(?P<method>[A-Z]++) (?P<path>[^\s?]++)(?:\?(?P<query>\S*+))?) "
        r"=> generated (?P<bytes>\d++) bytes in (?P<duration_ms>\d++) msecs (?:via \S++ )?"
        r"\((?P<protocol>HTTP/[\d.]++) (?P<status>\d{3})\) ?(?P<rest>.*)",
        codes=_STATUS,
        quotes_request=True,
        routine=_IN_REQUEST,
        samples=(
            FormatSample(
                "[pid: 7|app: 0|req: 1/1] 10.0.0.7 () {9 vars in 99 bytes} [Sat Jan 31 12:00:00 "
                "2026] GET /cart => generated 9 bytes in 12 msecs (HTTP/1.1 502)",
                "error",
                {**_ACCESS, "duration_ms": "12"},
            ),
        ),
    ),
    TextFormat(
        name="gin",
        title="Gin's access lines",
        literal=" - ",
        pattern=r"\[GIN\] (?P<time>\d{4}/\d\d/\d\d - \d\d:\d\d:\d\d) \| (?P<status>\d{3}) \| *+"
        r"(?P<latency>\S++) \| *+(?P<client>[^\s|]*+) ?\| "
        r'(?=(?P<method>[A-Z]++) ++"?(?P<path>[^\s?"]++)(?:\?(?P<query>[^\s"]*+))?)',
        codes=_STATUS,
        quotes_request=True,
        routine=_IN_REQUEST,
        samples=(
            FormatSample(
                '[GIN] 2026/01/31 - 12:00:00 | 502 |    12.5ms |   10.0.0.7 | GET      "/cart"',
                "error",
                {**_ACCESS, "latency": "12.5ms"},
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
        quotes_request=True,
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
        quotes_request=True,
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
                {**MESSAGE, "client": "10.0.0.7", "path": "/cart", "http_host": "shop"},
            ),
        ),
    ),
    TextFormat(
        name="apache",
        title="Apache's error log",
        literal="0] [",
        pattern=r"\[(?P<time>\w{3} \w{3} [ \d]\d [\d:.]{8,15} \d{4})\] "
        rf"\[(?:(?P<logger>\w*+):)?(?P<level>{LEVEL})\] "
        r"(?:\[pid (?P<pid>\d++)(?::tid (?P<thread>\d++))?\] )?"
        r"(?:(?=[^\[\n]{0,200}+\[client (?P<client>[^\]\s]{1,64}?)(?::\d++)?\]))?"
        r"(?:\[client [^\]\s]{1,64}\] )?",
        samples=(
            FormatSample(
                "[Sat Jan 31 12:00:00.123456 2026] [proxy:error] [pid 7:tid 9] "
                "[client 10.0.0.7:50312] no stock",
                "error",
                {**MESSAGE, "logger": "proxy", "pid": "7", "client": "10.0.0.7"},
            ),
        ),
    ),
)
