"""Writes the lines of each kind of program in the fleet.

Each writer rolls a number between 0 and 1, whose thresholds give the shares of its messages.
"""

import base64
import json
from collections.abc import Callable
from functools import cache
from itertools import accumulate, product
from typing import Any, NamedTuple

from tools.benchmarks.search.entries import Pod
from tools.benchmarks.search.fleet.values import USERS, FleetRandom, Moment, address_of

#: A few of PostgreSQL's errors contain this phrase.
RARE_PHRASE = "could not serialize access"
#: Only the lines of one Python logger contain this text.
TASK_TEXT = " succeeded in "

_THINGS = (
    *("teapot", "blender", "mug", "toaster", "kettle", "lamp", "chair", "table", "pillow"),
    *("carpet", "shelf", "mirror", "candle", "basket", "towel", "spoon", "plate", "clock"),
    *("vase", "stool"),
)
_NAMES = (
    *("ana", "bo", "chen", "dara", "emil", "fatima", "gus", "hana", "ivo", "jürgen", "kim"),
    *("léa", "mio", "noor", "oskar", "priya"),
)
_ROUTES = (
    *("/", "/cart", "/checkout", "/login", "/healthz", "/account", "/offers"),
    *("/api/v2/cart", "/api/v2/prices", "/api/v2/session", "/api/v2/suggest"),
)
_SYSTEMS = (
    "X11; Linux x86_64",
    "Windows NT 10.0; Win64; x64",
    "Macintosh; Intel Mac OS X 10_15_7",
    "Linux; Android 14; K",
)
_USER_AGENTS = (
    *(
        f"Mozilla/5.0 ({system}) AppleWebKit/537.36 (KHTML, like Gecko) "
        f"Chrome/{version}.0.{version * 53}.{version % 97} Safari/537.36"
        for version, system in product(range(118, 142), _SYSTEMS)
    ),
    "curl/8.5.0",
    "okhttp/4.12.0",
)
_USUAL_STATUSES = (200,) * 22 + (201, 204, 301, 302, 304, 304, 404, 499)
_FAILED_STATUSES = (500, 502, 502, 503, 504)
_ROUTER_STATUSES = (200,) * 12 + (204, 404)
_UPSTREAM_ERRORS = (
    "upstream timed out (110: Connection timed out) while reading response header from upstream",
    "recv() failed (104: Connection reset by peer) while reading upstream",
)
_JAVA_EXCEPTIONS = (
    "java.lang.IllegalStateException",
    "java.io.UncheckedIOException",
    "java.util.concurrent.CompletionException",
)
_WORKLOADS = (
    *("ingress", "assets", "checkout", "catalog", "ledger", "invoices", "tax", "storefront"),
    *("recommender", "mailer", "importer", "reports", "router", "sessions", "stock", "webhooks"),
    *("pager", "orders-db", "users-db", "cache", "payments", "search", "coupons", "events"),
)


class Line(NamedTuple):
    """A line's text, and the values that a search must find in it."""

    text: str
    is_error: bool = False
    #: The message of a JSON line. A text line's message is its whole text.
    message: str | None = None
    client: str | None = None
    status: int = 0
    path: str = ""
    duration_ms: float | None = None
    #: The value of RARE_KEY.
    rare_value: str | None = None


LineWriter = Callable[[FleetRandom, Pod, Moment], Line]


def nginx_assets(random: FleetRandom, pod: Pod, at: Moment) -> Line:
    """Write nginx's combined format, or a line of its error log."""
    suffix = random.pick(("webp", "js", "css"))
    return _nginx(random, at, f"/static/{random.pick(_THINGS)}-{random.below(60)}.{suffix}")


def nginx_ingress(random: FleetRandom, pod: Pod, at: Moment) -> Line:
    """Write the format of ingress-nginx, whose request ID starts a trace."""
    roll = random.random()
    query = ""
    if roll < 0.15:
        query = f"?q={random.pick(_THINGS)}&page={random.below(9)}"
    if roll < 0.55:
        path = random.pick(_ROUTES)
    elif roll < 0.9:
        path = f"/products/{random.pick(_THINGS)}-{int(900 * random.random() ** 2)}"
    else:
        path = f"/api/v2/orders/{random.order - random.below(500)}"
    return _nginx(random, at, path, query, is_ingress=True)


def _nginx(
    random: FleetRandom, at: Moment, path: str, query: str = "", *, is_ingress: bool = False
) -> Line:
    roll = random.random()
    user = random.user()
    client = address_of(user)
    method = "POST" if path in ("/checkout", "/login") else "GET"
    if roll < 0.004:
        text = (
            f"{at.second.nginx_error} [error] {29 + random.below(4)}#{29 + random.below(4)}: "
            f"*{random.below(9_000_000)} {random.pick(_UPSTREAM_ERRORS)}, client: {client}, "
            f'server: shop.example, request: "{method} {path} HTTP/2.0", '
            f'upstream: "http://{random.pod_address()}:8080{path}", host: "shop.example"'
        )
        return Line(text, is_error=True)
    status = random.pick(_FAILED_STATUSES if roll < 0.012 else _USUAL_STATUSES)
    size = random.below(90_000)
    referer = f"https://shop.example{random.pick(_ROUTES)}" if roll < 0.6 else "-"
    text = (
        f'{client} - - [{at.second.access_log}] "{method} {path}{query} HTTP/2.0" {status} {size} '
        f'"{referer}" "{_USER_AGENTS[user % len(_USER_AGENTS)]}"'
    )
    if is_ingress:
        seconds = f"{random.duration_ms() / 1000:.3f}"
        text += (
            f" {300 + random.below(900)} {seconds} [shop-storefront-8080] [] "
            f"{random.pod_address()}:8080 {size} {seconds} {status} {random.new_trace()}"
        )
    return Line(text, is_error=status >= 500, client=client, status=status, path=path)


def spring_boot(random: FleetRandom, pod: Pod, at: Moment) -> Line:
    """Write Spring Boot's default format, with trace and span IDs."""
    level, logger, message = _java_event(random, pod.service)
    text = (
        f"{at.second.iso}.{at.millis}Z {level:>5} 1 --- [nio-8080-exec-{1 + random.below(10)}] "
        f"[{random.trace()}-{random.hex(16)}] com.shop.{pod.service}.{logger} : {message}"
    )
    return Line(text, is_error=level == "ERROR")


def _java_event(random: FleetRandom, service: str) -> tuple[str, str, str]:
    """Return a level, a logger and a message."""
    roll = random.random()
    if roll < 0.25:
        random.order += 1
        message = (
            f"Created order {random.order} for customer {random.user()} with "
            f"{1 + random.below(6)} items, total {random.below(90_000) / 100:.2f} EUR"
        )
        return "INFO", "OrderService", message
    if roll < 0.5:
        host = random.pick(("stock", "catalog", "tax"))
        url = f"http://{host}.shop.svc:8080/v1/items/{random.below(18_000)}"
        return "INFO", "HttpClient", f"GET {url} returned 200 in {int(random.duration_ms())} ms"
    if roll < 0.7:
        event = random.pick(("OrderCreated", "PriceChanged", "CartMerged"))
        message = (
            f"Published {event} {random.uuid()} to partition {random.below(12)} "
            f"at offset {3 * random.order + random.below(3)}"
        )
        return "DEBUG", "EventPublisher", message
    if roll < 0.85:
        outcome = random.pick(("hit", "hit", "miss"))
        currency = random.pick(("EUR", "USD", "CHF"))
        return "INFO", "PriceCache", f"Cache {outcome} for key price:{_sku(random)}:{currency}"
    if roll < 0.96:
        active = random.below(20)
        stats = f"total=20, active={active}, idle={20 - active}, waiting={random.below(2)}"
        return "DEBUG", "ConnectionPool", f"Pool stats ({stats})"
    if roll < 0.992:
        callee = random.pick(("stock", "tax", "payments"))
        message = (
            f"Call to {callee} timed out after {int(12 * random.duration_ms())} ms, "
            f"attempt {1 + random.below(3)} of 3"
        )
        return "WARN", "RetryPolicy", message
    kind = random.below(len(_JAVA_EXCEPTIONS))
    message = (
        f"Request for order {random.order} failed\n"
        f"{_JAVA_EXCEPTIONS[kind]}: cart {random.uuid()} is locked\n{_java_frames(service, kind)}"
    )
    return "ERROR", "ErrorHandler", message


@cache
def _java_frames(service: str, kind: int) -> str:
    frames = [f"\tat com.shop.{service}.Carts.lock(Carts.java:{88 + kind})"]
    for depth in range(25 + 15 * kind):
        package = ("web", "tx", "aop", "filter")[depth % 4]
        step = f"Step{depth * 7 % 23}"
        frames.append(f"\tat org.example.{package}.{step}.invoke({step}.java:{40 + 13 * depth})")
    frames += [
        "Caused by: java.net.SocketException: Connection reset",
        "\tat java.base/java.net.Socket.read(Socket.java:1099)",
        f"\t... {20 + kind} more",
    ]
    return "\n".join(frames)


def python_logging(random: FleetRandom, pod: Pod, at: Moment) -> Line:
    """Write a usual format of Python's logging module."""
    level, logger, message = _python_event(random, pod.service)
    text = f"{at.second.spaced},{at.millis} {level} {pod.service}.{logger}: {message}"
    return Line(text, is_error=level == "ERROR")


def _python_event(random: FleetRandom, service: str) -> tuple[str, str, str]:
    """Return a level, a logger and a message."""
    roll = random.random()
    if roll < 0.35:
        message = (
            f"Rendered {random.pick(_THINGS)}.html for user {random.user()} "
            f"in {random.duration_ms():.1f} ms (trace {random.trace()})"
        )
        return "INFO", "views", message
    if roll < 0.6:
        name = random.pick(("refresh", "notify", "resize"))
        task = f"{service}.tasks.{name}[{random.uuid()}]"
        return "INFO", "tasks", f"Task {task}{TASK_TEXT}{random.duration_ms() / 100:.6f}s"
    if roll < 0.8:
        return "DEBUG", "db", f"Loaded {random.below(300)} rows from {random.pick(_THINGS)}_prices"
    if roll < 0.96:
        user = random.user()
        account = f"{random.pick(_NAMES)}{user}@mail.example"
        return "INFO", "auth", f"Login of {account} from {address_of(user)}"
    if roll < 0.9949:
        message = (
            f"Retrying {random.pick(_ROUTES)} after a connection error, "
            f"{1 + random.below(3)} attempts left"
        )
        return "WARNING", "http", message
    if roll < 0.995:
        code = " ".join(str(1000 + random.below(9000)) for _ in range(4))
        return "WARNING", "forms", f"Rejected the coupon code {code}"
    message = (
        f"Unhandled error for user {random.user()}\n"
        "Traceback (most recent call last):\n"
        f'  File "/srv/{service}/views.py", line {random.pick((41, 88))}, in handle\n'
        "    total = price(cart)\n"
        f'  File "/srv/{service}/cart.py", line 17, in price\n'
        "    return PRICES[item]\n"
        f"KeyError: '{_sku(random)}'"
    )
    return "ERROR", "views", message


def logfmt(random: FleetRandom, pod: Pod, at: Moment) -> Line:
    """Write the ``name=value`` pairs of a Go program."""
    roll = random.random()
    start = f"ts={at.second.iso}.{at.micros}Z"
    if roll < 0.7:
        route = random.pick(_ROUTES)
        duration_ms = round(random.duration_ms(), 2)
        text = (
            f'{start} level=info caller=server.go:212 msg="request done" method=GET route={route} '
            f"code={random.pick(_ROUTER_STATUSES)} duration_ms={duration_ms} "
            f"user_id={random.user()} trace_id={random.trace()}"
        )
        return Line(text, path=route, duration_ms=duration_ms)
    if roll < 0.95:
        return Line(
            f'{start} level=debug caller=pool.go:77 msg="picked a backend" '
            f"backend={random.pod_address()}:8080 inflight={random.below(40)}"
        )
    if roll < 0.993:
        return Line(
            f'{start} level=warn caller=limit.go:54 msg="rate limit reached" '
            f"client={address_of(random.user())} retry_after={1 + random.below(30)}s"
        )
    text = (
        f'{start} level=error caller=proxy.go:131 msg="backend failed" '
        f'err="read tcp {random.pod_address()}:{random.port()}: connection reset by peer" '
        f"trace_id={random.trace()}"
    )
    return Line(text, is_error=True)


def postgresql(random: FleetRandom, pod: Pod, at: Moment) -> Line:
    """Write PostgreSQL's log, with the durations of statements."""
    roll = random.random()
    database = pod.service.removesuffix("-db")
    pid = 2000 + at.second.unix // 60 % 20_000 + random.below(30)
    start = f"{at.second.spaced}.{at.millis} UTC [{pid}] app@{database}"
    if roll < 0.75:
        duration_ms = round(4 * random.duration_ms(), 3)
        text = f"{start} LOG:  duration: {duration_ms:.3f} ms  statement: {_statement(random)}"
        return Line(text, duration_ms=duration_ms)
    if roll < 0.99:
        return Line(
            f"{start} LOG:  disconnection: session time: 0:00:{60 * random.random():06.3f} "
            f"user=app database={database} host={random.pod_address()} port={random.port()}"
        )
    if roll < 0.994:
        return Line(f"{start} ERROR:  {RARE_PHRASE} due to concurrent update", is_error=True)
    text = f'{start} ERROR:  duplicate key value violates unique constraint "orders_pkey"'
    return Line(text, is_error=True)


def _statement(random: FleetRandom) -> str:
    roll = random.random()
    if roll < 1 / 3:
        return (
            f"SELECT o.id, o.total, o.state FROM orders o WHERE o.customer_id = {random.user()} "
            "ORDER BY o.created_at DESC LIMIT 20"
        )
    if roll < 2 / 3:
        count = 1 + random.below(4)
        return f"UPDATE stock SET reserved = reserved + {count} WHERE sku = '{_sku(random)}'"
    return f"INSERT INTO outbox (id, kind) VALUES ('{random.uuid()}', 'order')"


def redis(random: FleetRandom, pod: Pod, at: Moment) -> Line:
    """Write Redis's log."""
    messages = (
        f"Background saving started by pid {random.below(30_000)}",
        "DB saved on disk",
        "100 changes in 300 seconds. Saving...",
    )
    return Line(f"1:M {at.second.redis}.{at.millis} * {random.pick(messages)}")


def klog(random: FleetRandom, pod: Pod, at: Moment) -> Line:
    """Write the format of Kubernetes' components."""
    roll = random.random()
    target = f"shop/{random.pick(_WORKLOADS)}-{100_000 + 7919 * random.below(12):x}"
    if roll < 0.55:
        level = "I"
        probe = random.pick(("Readiness", "Liveness"))
        message = (
            f'prober.go:107] "Probe succeeded" probeType="{probe}" pod="{target}" '
            f'podUID="{random.uuid()}"'
        )
    elif roll < 0.9:
        level = "I"
        message = (
            f'httplog.go:132] "HTTP" verb="GET" URI="/api/v1/namespaces/{target}" '
            f'latency="{random.duration_ms():.3f}ms" '
            f'srcIP="{random.pod_address()}:{random.port()}" resp=200'
        )
    elif roll < 0.98:
        level = "W"
        message = (
            "reflector.go:458] watch of *v1.ConfigMap ended with: "
            f"too old resource version: {9 * random.order + random.below(9)}"
        )
    else:
        level = "E"
        state = "not ready" if roll < 0.999 else "OOM killed"
        message = (
            'pod_workers.go:1298] "Error syncing pod, skipping" '
            f'err="container was {state}" pod="{target}"'
        )
    return Line(f"{level}{at.second.klog}.{at.micros}    1183 {message}", is_error=level == "E")


def kernel_syslog(random: FleetRandom, pod: Pod, at: Moment) -> Line:
    """Write the kernel's lines in a syslog file."""
    state = random.pick(("blocking", "forwarding", "disabled"))
    return Line(
        f"{at.second.syslog} {pod.node} kernel: [{at.second.unix % 900_000}.{at.micros}] "
        f"cni0: port {random.below(40)}(veth{random.hex(8)}) entered {state} state"
    )


def sshd_syslog(random: FleetRandom, pod: Pod, at: Moment) -> Line:
    """Write the lines of sshd in a syslog file."""
    account = random.pick(("admin", "test", "oracle", "git", "ubuntu"))
    port = 1024 + random.below(64_000)
    stranger = f"{address_of(USERS + random.below(3000))} port {port}"
    key = base64.b64encode(bytes([7 + 61 * random.below(4)]) * 9).decode()
    messages = (
        f"Invalid user {account} from {stranger}",
        f"Failed password for invalid user {account} from {stranger} ssh2",
        f"Connection closed by {stranger} [preauth]",
        f"Accepted publickey for deploy from {random.pod_address()} port {port} "
        f"ssh2: ED25519 SHA256:{key}",
    )
    pid = at.second.unix % 400_000 + random.below(9)
    return Line(f"{at.second.syslog} {pod.node} sshd[{pid}]: {random.pick(messages)}")


def pino_json(random: FleetRandom, pod: Pod, at: Moment) -> Line:
    """Write the nested JSON of a Node.js server."""
    roll = random.random()
    status = 200
    if roll < 0.006:
        level = "error"
        message = "charge failed"
        status = 500
    elif roll < 0.03:
        level = "warn"
        message = "slow provider"
    else:
        level = "info"
        results = f"query returned {random.below(900)} results"
        message = random.pick(("request completed", "token checked", results))
    text = (
        f'{{"level":"{level}","time":"{at.second.iso}.{at.millis}Z","msg":"{message}",'
        f'"trace_id":"{random.trace()}","span_id":"{random.hex(16)}",'
        f'"req":{{"method":"POST","url":"{random.pick(_ROUTES)}","id":"{random.uuid()}"}},'
        f'"res":{{"statusCode":{status}}},"responseTime":{int(random.duration_ms())},'
        f'"user_id":{random.user()}}}'
    )
    return Line(text, is_error=level == "error", message=message)


class _EventKey(NamedTuple):
    """A member of a nested object in a wide event."""

    group: str
    name: str
    draw_value: Callable[[FleetRandom], object]


_VALUE_KINDS: dict[str, Callable[[FleetRandom], object]] = {
    "kind": lambda random: random.pick(_THINGS[:6]),
    "count": lambda random: random.below(50),
    "ms": lambda random: int(random.duration_ms()),
    "flag": lambda random: random.random() < 0.5,
    "ref": lambda random: random.hex(8),
    "tier": lambda random: random.pick(("gold", "silver", "basic")),
}
_EVENT_GROUPS = (
    *("user", "device", "geo", "cart", "page"),
    *("campaign", "experiment", "perf", "consent", "net"),
)
# There are 300 keys, whose frequencies follow Zipf's law.
_EVENT_KEYS = [
    _EventKey(group, f"{stem}_{kind}", draw_value)
    for stem in ("first", "last", "top", "own", "next")
    for kind, draw_value in _VALUE_KINDS.items()
    for group in _EVENT_GROUPS
]
_CUMULATIVE_KEY_WEIGHTS = list(accumulate(1 / (3 + rank) for rank in range(len(_EVENT_KEYS))))
_RARE = _EVENT_KEYS[len(_EVENT_KEYS) // 2]
#: About 3% of the wide events have this key.
RARE_KEY = f"{_RARE.group}.{_RARE.name}"


def wide_json(random: FleetRandom, pod: Pod, at: Moment) -> Line:
    """Write an analytics event, with up to 40 of several hundred keys."""
    message = random.pick(("page viewed", "item added", "filter changed", "consent updated"))
    event: dict[str, Any] = {
        "time": f"{at.second.iso}.{at.millis}Z",
        "level": "info",
        "msg": message,
        "event_id": random.uuid(),
        "trace_id": random.trace(),
    }
    keys = random.choices(_EVENT_KEYS, cum_weights=_CUMULATIVE_KEY_WEIGHTS, k=10 + random.below(30))
    for key in sorted(set(keys)):
        event.setdefault(key.group, {})[key.name] = key.draw_value(random)
    rare_value = json.dumps(event[_RARE.group][_RARE.name]) if _RARE in keys else None
    return Line(json.dumps(event, separators=(",", ":")), message=message, rare_value=rare_value)


def _sku(random: FleetRandom) -> str:
    return f"{random.pick(_THINGS)}-{random.below(900)}"
