"""The lines that one request leaves in the services of the sample shop. No I/O."""

from collections.abc import Iterable
from random import Random
from typing import Any, NamedTuple

from millstream_server.cli.local.sample import tracebacks

SERVICES = ("gateway", "shop", "inventory", "payments", "mailer")
# Each service runs on two hosts. These are its process IDs.
_PIDS = dict(
    zip(SERVICES, ((812, 790), (2214, 2187), (1433, 1502), (3071, 2968), (655, 671)), strict=True)
)
_PRODUCTS = ("kettle", "teapot", "grinder", "mug", "toaster", "blender", "whisk", "skillet")
_POOL_SIZE = 20


class Event(NamedTuple):
    """A log line without its ``time`` field."""

    timestamp_ms: int
    service: str
    fields: dict[str, Any]


class Request:
    """Collects the events of one request, as it passes through the services."""

    def __init__(self, chance: Random, start_ms: int, request_id: str = "") -> None:
        self.events: list[Event] = []
        self._chance = chance
        self._start_ms = self._now_ms = start_ms
        self._id = request_id or f"{chance.getrandbits(32):08x}"
        self._trace_id = f"{chance.getrandbits(128):032x}"
        self._spans: dict[str, tuple[int, str]] = {}
        self._product = chance.choice(_PRODUCTS)

    def browse(self) -> None:
        """View a product page."""
        path = f"/products/{self._product}"
        if self._happens(0.03):
            self._log("shop.catalog", "WARNING", "Unknown product", sku=f"{self._product}-xl")
            self._respond("GET", f"{path}-xl", 404)
            return
        if self._happens(0.12):
            self._log_after(400, 1500, "inventory.db", "WARNING", "Slow query on table stock")
        else:
            self._log_after(2, 25, "inventory.stock", "DEBUG", f"Read stock of {self._product}")
        if self._happens(0.008):
            self._fail("shop.views", f"Cannot render {path}", tracebacks.MISSING_PRICE)
            self._respond("GET", path, 500)
            return
        self._log_after(5, 60, "shop.views", "INFO", f"Rendered {path}")
        self._respond("GET", path, 200)

    def add_to_cart(self) -> None:
        """Put a product into the cart."""
        if self._happens(0.06):
            self._log("gateway.limits", "WARNING", "Rate limit exceeded", client=self._address())
            self._respond("POST", "/cart", 429)
            return
        if self._happens(0.15):
            left = self._chance.randint(1, 4)
            self._log("inventory.stock", "WARNING", f"Low stock of {self._product}", left=left)
        quantity = self._chance.randint(1, 3)
        self._log("shop.cart", "INFO", f"Added {self._product} to the cart", quantity=quantity)
        self._respond("POST", "/cart", 200)

    def check_out(self, *, payments_down: bool = False) -> None:
        """Place an order."""
        order = self._chance.randrange(10_000, 100_000)
        total = self._chance.randrange(9, 240) + 0.5
        self._log("shop.checkout", "INFO", f"Checkout of order {order} started", total=total)
        if not payments_down and self._happens(0.02):
            self._fail("inventory.stock", f"Cannot reserve {self._product}", tracebacks.DEADLOCK)
            self._log("shop.checkout", "WARNING", "Retrying the reservation", attempt=2)
        self._log_after(4, 40, "inventory.stock", "INFO", f"Reserved {self._product}")
        if payments_down:
            self._time_out(order)
        elif self._happens(0.12):
            reason = self._chance.choice(("insufficient funds", "expired card", "suspected fraud"))
            self._log_after(150, 600, "payments.cards", "WARNING", f"Card declined: {reason}")
            self._respond("POST", "/checkout", 402)
        else:
            self._log_after(150, 600, "payments.cards", "INFO", f"Charged {total:.2f} EUR")
            self._log("shop.checkout", "INFO", f"Order {order} placed")
            self._respond("POST", "/checkout", 201)
            self._confirm(order)

    def _time_out(self, order: int) -> None:
        waiting = self._chance.randint(8, 60)
        self._log("payments.db", "WARNING", "All connections are in use", waiting=waiting)
        self._now_ms += 2000
        self._fail("payments.api", "Database timeout", tracebacks.POOL_EXHAUSTED)
        self._fail("shop.checkout", f"Order {order} failed", tracebacks.PAYMENTS_UNAVAILABLE)
        self._log("inventory.stock", "INFO", f"Released {self._product}")
        self._respond("POST", "/checkout", 502)

    def _confirm(self, order: int) -> None:
        if self._happens(0.03):
            message = f"Cannot send the receipt for order {order}"
            self._fail("mailer.worker", message, tracebacks.CONNECTION_RESET)
        else:
            message = f"Sent the receipt for order {order}"
            self._log_after(300, 1500, "mailer.worker", "INFO", message)

    def _respond(self, method: str, path: str, status: int) -> None:
        level = "ERROR" if status >= 500 else "INFO"
        duration_ms = self._now_ms - self._start_ms + 1
        message = f"{method} {path} {status}"
        self._log("gateway.access", level, message, status=status, duration_ms=duration_ms)

    def _fail(self, logger: str, message: str, traceback: str) -> None:
        self._log(logger, "ERROR", message, exception=traceback)

    def _log_after(self, low_ms: int, high_ms: int, logger: str, level: str, message: str) -> None:
        duration_ms = self._chance.randint(low_ms, high_ms)
        self._now_ms += duration_ms
        self._log(logger, level, message, duration_ms=duration_ms)

    def _log(self, logger: str, level: str, message: str, **fields: Any) -> None:
        service = logger.partition(".")[0]
        if service not in self._spans:
            span_id = f"{self._chance.getrandbits(64):016x}"
            self._spans[service] = self._chance.getrandbits(1), span_id
        host, span_id = self._spans[service]
        self._now_ms += 1 + self._chance.getrandbits(2)
        ids = {"trace_id": self._trace_id, "span_id": span_id, "request_id": self._id}
        self.events.append(_event(self._now_ms, logger, host, level, message, ids | fields))

    def _happens(self, probability: float) -> bool:
        return self._chance.random() < probability

    def _address(self) -> str:
        return f"203.0.113.{self._chance.randint(1, 254)}"  # reserved for examples by RFC 5737


def deployment(at_ms: int, *, faulty: bool) -> Iterable[Event]:
    """Return the events of the release of payments that causes the incident, or of its rollback."""
    message = "Deployed version 2.8.0" if faulty else "Rolled back to version 2.7.3"
    fields = {"pool_size": 2 if faulty else _POOL_SIZE}
    return [_event(at_ms + host, "payments.main", host, "INFO", message, fields) for host in (0, 1)]


def _event(
    at_ms: int, logger: str, host: int, level: str, message: str, fields: dict[str, Any]
) -> Event:
    service = logger.partition(".")[0]
    origin = {"service": service, "host": f"{service}-{host + 1}", "pid": _PIDS[service][host]}
    line = {"level": level, "logger": logger, "message": message, **origin, **fields}
    return Event(at_ms, service, line)
