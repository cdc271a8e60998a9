"""Generates the JSON log lines of a shop, and notes what searches must find in them.

Every request has fresh IDs, because repeated lines would flatter both compression and the index.
"""

import time
from collections import Counter, defaultdict
from collections.abc import Iterator
from random import Random
from typing import NamedTuple

from millstream.shared.units.formats import format_timestamp

# Only one line of a log contains this word.
RARE_LITERAL = "deadlock"
# Some IDs contain this text, which is too short for the index.
SHORT_WORD = "7f3a"
FIELD_QUERY = "service=shop level=error"
FIELD_FILTER = 'select(.service == "shop" and .level == "ERROR")'
DAY_MS = 86_400_000
#: The interval of the console's histogram for a day.
BUCKET_MS = 15 * 60_000

_MEAN_BYTES = 317
_SAMPLED_REQUESTS = 9
_ITEMS = (
    *("teapot", "blender", "mug", "toaster", "kettle", "lamp", "chair", "table", "pillow"),
    *("carpet", "shelf", "mirror", "candle", "basket", "towel", "spoon", "plate", "clock"),
    *("vase", "stool"),
)
_STATUSES = (200,) * 16 + (201, 302, 304, 404)
_AGENTS = [
    f"Mozilla/5.0 ({system}) AppleWebKit/537.36 Chrome/{version}.0.0.0 Safari/537.36"
    for version in range(120, 140)
    for system in (
        "X11; Linux x86_64",
        "Windows NT 10.0; Win64; x64",
        "Macintosh; Intel Mac OS X 10_15_7",
        "Linux; Android 14",
    )
]
_EXCEPTION = (
    r',"exception":"Traceback (most recent call last):\n'
    r"  File \"/srv/shop/views.py\", line %d, in checkout\n    charge(order)\n"
    r"  File \"/srv/shop/payments.py\", line %d, in charge\n"
    r"    response = client.post(url, json=body)\n"
    'TimeoutError: payments did not answer within 5 s"'
)
_HOSTS = {
    service: [
        f'"service":"{service}","host":"{service}-{host}","pid":{1000 + len(service) * 37 + host}'
        for host in range(1, 5)
    ]
    for service in ("auth", "gateway", "inventory", "orders", "payments", "search", "shop")
}

# The service, level, logger, message and further members of a line.
_Step = tuple[str, str, str, str, str]
_RARE_STEP = ("orders", "ERROR", "db", f"{RARE_LITERAL} detected while updating reservations", "")


class Request(NamedTuple):
    """A request to the shop, and the number of its lines."""

    trace_id: str
    request_id: str
    lines: int


class Facts:
    """Describes the lines that were generated so far."""

    def __init__(self) -> None:
        #: The size as a plain file.
        self.size_bytes = 0
        #: Some requests, spread evenly over the log.
        self.requests: list[Request] = []
        #: The timestamp and service of each error.
        self.errors: list[tuple[int, str]] = []
        self.short_word_lines = 0
        #: The number of lines of each service.
        self.services: Counter[str] = Counter()
        #: The number of lines by the start of their time bucket and their level.
        self.histogram: Counter[tuple[int, str]] = Counter()
        #: The number of the gateway's lines by path and status.
        self.responses: Counter[tuple[str, str]] = Counter()
        #: For each path, the number of the gateway's lines with each duration.
        self.durations: defaultdict[str, Counter[int]] = defaultdict(Counter)

    def field_hits(self, since_ms: int = 0) -> int:
        """Return the number of lines that match the field query."""
        return sum(time_ms >= since_ms and service == "shop" for time_ms, service in self.errors)


def count_in(megabytes: float) -> int:
    """Return the number of lines that have about this size."""
    return round(megabytes * 1e6 / _MEAN_BYTES)


class Lines:
    """A log of ``count`` lines that ends now. Each iteration yields the same timestamps and values,
    oldest first, and collects ``facts`` again."""

    def __init__(self, count: int, span_ms: int = DAY_MS) -> None:
        self.count = count
        self.end_ms = time.time_ns() // 1_000_000
        self.start_ms = self.end_ms - span_ms
        self.facts = Facts()

    def __iter__(self) -> Iterator[tuple[int, bytes]]:
        facts = self.facts = Facts()
        random, written, order, has_rare_line = Random(1), 0, 0, False
        short_word = SHORT_WORD.encode()
        while written < self.count:
            time_ms = self.start_ms + (self.end_ms - self.start_ms) * written // self.count
            time_text, bucket_ms = format_timestamp(time_ms), time_ms - time_ms % BUCKET_MS
            trace_id, request_id = random.randbytes(16).hex(), random.randbytes(4).hex()
            steps, response, duration_ms = _request(random, order)
            if not has_rare_line and written >= self.count // 3:
                steps, has_rare_line = [_RARE_STEP, *steps], True
            del steps[self.count - written :]
            if written * _SAMPLED_REQUESTS >= (len(facts.requests) + 0.5) * self.count:
                facts.requests.append(Request(trace_id, request_id, len(steps)))
            for service, level, logger, message, rest in steps:
                value = (
                    f'{{"time":"{time_text}","level":"{level}","message":"{message}",'
                    f'"logger":"{service}.{logger}",{_HOSTS[service][random.getrandbits(2)]},'
                    f'"trace_id":"{trace_id}","span_id":"{random.getrandbits(64):016x}",'
                    f'"request_id":"{request_id}"{rest}}}'
                ).encode()
                facts.size_bytes += len(value) + 1
                facts.short_word_lines += short_word in value
                facts.services[service] += 1
                facts.histogram[bucket_ms, level] += 1
                if level == "ERROR":
                    facts.errors.append((time_ms, service))
                if service == "gateway":
                    facts.responses[response] += 1
                    facts.durations[response[0]][duration_ms] += 1
                yield time_ms, value
            written += len(steps)
            order += 1


def _request(random: Random, order: int) -> tuple[list[_Step], tuple[str, str], int]:
    """Return the lines of a request, its path and status, and its duration."""
    choice, number = random.choice, random.randrange
    user, item = int(random.paretovariate(0.3)) % 200_000, choice(_ITEMS)
    path, status = f"/products/{item}", choice(_STATUSES)
    took_ms = int(random.lognormvariate(3.5, 1))
    stock = f',"sku":"{item}-{number(400)}","rows":{number(30)}'
    steps = [("inventory", "DEBUG", "stock", f"Read stock of {item}", stock)]
    if random.random() < 0.5:
        message = f"Query for {choice(_ITEMS)} {choice(_ITEMS)} returned {number(900)} results"
        steps.append(("search", "INFO", "query", message, f',"duration_ms":{took_ms // 3}'))
    if random.random() < 0.4:
        message = f"Charged {number(500, 90000) / 100:.2f} EUR for order {order}"
        steps.append(("payments", "INFO", "cards", message, f',"user_id":{user}'))
    if random.random() < 0.05:
        message = f"Cache miss for cart:{user}, retry {number(1, 4)} of 3"
        steps.append(("shop", "WARNING", "cache", message, ""))
    if random.random() < 0.004:
        status, exception = 502, _EXCEPTION % (choice((41, 88)), choice((17, 29)))
        steps.append(("shop", "ERROR", "checkout", f"Checkout of order {order} failed", exception))
    access = (
        f',"path":"{path}","status":{status},"duration_ms":{took_ms + 2},'
        f'"bytes":{number(300, 90000)},"client_ip":"203.0.{user % 250}.{user // 250 % 250}",'
        f'"user_agent":"{_AGENTS[user % len(_AGENTS)]}"'
    )
    steps += [
        ("shop", "INFO", "views", f"Rendered {path}", f',"user_id":{user},"duration_ms":{took_ms}'),
        ("auth", "INFO", "session", f"Session of user {user} is valid", ""),
        ("gateway", "INFO", "access", f"GET {path} {status}", access),
    ]
    return steps, (path, str(status)), took_ms + 2
