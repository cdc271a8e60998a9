"""The access logs that web servers and proxies write as JSON."""

from millstream_server.logs.formats.rows import AccessFormat, Codes, Format, FormatSample
from millstream_server.logs.formats.table.shared import BEFORE_VALUE, SAMPLE_TIME, STATUS_LEVELS

# With an s at both ends, the literal could be hidden in every line that has a German sharp s.
_STATUS = Codes("status", STATUS_LEVELS, f"status{BEFORE_VALUE}%s", literal="statu")
_REQUEST = {"method": "GET", "path": "/cart", "status": "502"}

ROWS: tuple[Format, ...] = (
    AccessFormat(
        name="access-json",
        title="Access logs of nginx, ingress-nginx, Apache and Caddy in JSON",
        literal="status",
        codes=_STATUS,
        markers=(
            *("remote_addr", "request_method", "request_time", "body_bytes_sent"),
            *("http_user_agent", "referer"),
        ),
        request_keys=("request", "request_uri", "uri"),
        method_keys=("request_method", "http_method"),
        time_keys=("msec",),
        samples=(
            FormatSample(
                '{"time_local":"31/Jan/2026:12:00:00 +0000","request":"GET /cart?id=7 HTTP/1.1",'
                '"status":"502"}',
                "error",
                {**_REQUEST, "time": "31/Jan/2026:12:00:00 +0000"},
            ),
            FormatSample(
                '{"msec":"1769860800.123","request_method":"GET","request_uri":"/cart",'
                '"status":502}',
                "error",
                {**_REQUEST, "time": "1769860800.123"},
            ),
            FormatSample(
                '{"remote_addr": "10.0.0.7", "status": 404, "path": "/cart", "method": "GET"}',
                "warning",
                {"path": "/cart"},
            ),
            FormatSample(
                '{ "time":"[31/Jan/2026:12:00:00 +0000]", "request":"/cart", "method":"GET", '
                '"status":"502" }',
                "error",
                _REQUEST,
            ),
        ),
    ),
    AccessFormat(
        name="envoy-json",
        title="Access logs of Envoy and Istio in JSON",
        literal="response_code",
        codes=Codes("response_code", STATUS_LEVELS, f"response_code{BEFORE_VALUE}%s"),
        markers=("response_flags", "upstream_host", "authority"),
        request_keys=("x-envoy-origin-path",),
        time_keys=("start_time",),
        samples=(
            FormatSample(
                f'{{"start_time":"{SAMPLE_TIME}","method":"GET","path":"/cart",'
                '"response_code":502,"response_flags":"UF"}',
                "error",
                {**_REQUEST, "time": SAMPLE_TIME},
            ),
        ),
    ),
    AccessFormat(
        name="traefik-json",
        title="Traefik's access log in JSON",
        literal="status",
        codes=_STATUS._replace(group="DownstreamStatus"),
        markers=("RequestMethod",),
        request_keys=("RequestPath",),
        method_keys=("RequestMethod",),
        time_keys=("StartUTC",),
        fixed_level="info",
        samples=(
            FormatSample(
                '{"DownstreamStatus":502,"RequestMethod":"GET","RequestPath":"/cart?id=7",'
                '"level":"info"}',
                "error",
                _REQUEST,
            ),
        ),
    ),
)
