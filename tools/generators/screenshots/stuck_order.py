"""Takes the README's picture: a stuck group, the order that blocks it, and the order's trace."""

import logging
from base64 import b64encode
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path

from opentelemetry.exporter.otlp.proto.grpc.trace_exporter import OTLPSpanExporter
from opentelemetry.sdk.resources import Resource
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import SimpleSpanProcessor
from opentelemetry.trace import SpanKind, Tracer
from playwright.sync_api import FloatRect, Locator, Page, ViewportSize
from pydantic import BaseModel

from millstream import Admin, Consumer, ConsumerRecord, NewTopic, Producer, Topic
from millstream.opentelemetry import MillstreamInstrumentor
from millstream.testing import Cluster
from tests.console.browser import chromium
from tools.figures import progress

_CONFIG = {"console.enable": True, "group.stuck.timeout.ms": 10_000}
_TIMEOUT_MS = 120_000
_SETTLE_MS = 700
# The width of each view. GitHub shows a README about 840 pixels wide, so the text stays legible.
_WIDTH = 920
_WINDOW_HEIGHT = 900
_STYLE = """
body { width: max-content; margin: 0; padding: 1px 12px 12px; background: #dde5ea }
p { margin: 12px 0 8px; color: #16202b; font: 600 18px/22px sans-serif }
img { display: block; border-radius: 14px }
"""


class Order(BaseModel):
    """The event of the README's example."""

    id: int
    cents: int
    items: int


_ORDERS = Topic("orders", Order, key="id")


@contextmanager
def _traced(service: str, address: str) -> Iterator[Tracer]:
    """Trace this process's clients under the name of a service."""
    provider = TracerProvider(resource=Resource({"service.name": service}))
    provider.add_span_processor(SimpleSpanProcessor(OTLPSpanExporter(f"http://{address}")))
    MillstreamInstrumentor().instrument(tracer_provider=provider)
    try:
        yield provider.get_tracer(service)
    finally:
        MillstreamInstrumentor().uninstrument()
        provider.shutdown()


def _place_orders(address: str) -> None:
    with Admin(bootstrap_servers=address) as admin:
        admin.create_topics([NewTopic(_ORDERS.name, partitions=1)])
    with _traced("shop", address) as tracer, Producer(bootstrap_servers=address) as producer:
        for number, items in [(7, 2), (8, 0), (9, 3)]:
            with tracer.start_as_current_span("POST /checkout", kind=SpanKind.SERVER):
                producer.send(_ORDERS, Order(id=number, cents=600, items=items)).result()


def _bill(record: ConsumerRecord[Order]) -> int:
    return record.value.cents // record.value.items


@contextmanager
def _billing(address: str) -> Iterator[None]:
    """Run a consumer that fails on the order without items, and waits to retry it."""
    with (
        _traced("billing", address),
        Consumer(
            _ORDERS, group_id="billing", auto_offset_reset="earliest", bootstrap_servers=address
        ) as consumer,
        ThreadPoolExecutor(1) as pool,
    ):
        job = pool.submit(consumer.process, _bill, retry_delay="10m")
        try:
            yield
        finally:
            consumer.stop()
            job.result()


def _box(element: Locator) -> FloatRect:
    box = element.bounding_box()
    assert box is not None
    return box


def _crop(page: Page, view: Locator, last: Locator, margin: int) -> bytes:
    """Return a picture of a view that ends ``margin`` pixels below its element ``last``."""
    last.wait_for()
    page.mouse.move(0, 0)
    page.wait_for_timeout(_SETTLE_MS)
    # A page and a dialog leave different parts of the window empty.
    window_width = page.evaluate("innerWidth") + _WIDTH - round(_box(view)["width"])
    page.set_viewport_size({"width": window_width, "height": _WINDOW_HEIGHT})
    page.wait_for_timeout(_SETTLE_MS)
    area, bottom = _box(view), _box(last)
    area["height"] = bottom["y"] + bottom["height"] + margin - area["y"]
    return page.screenshot(clip=area)


def _follow_the_order(page: Page, address: str) -> dict[str, bytes]:
    """Click from the group to the trace, and return each view by its caption."""
    main, dialog = page.get_by_role("main"), page.get_by_role("dialog")
    page.goto(f"http://{address}/#/groups/billing")
    group = _crop(page, main, page.get_by_role("alert").filter(has_text="stuck"), margin=12)
    page.get_by_role("link", name="Show the first uncommitted record").click()
    record = _crop(page, main, page.locator(".details.record"), margin=12)
    page.get_by_role("link", name="Show the trace").click()
    trace = _crop(page, dialog, dialog.get_by_text("exception", exact=True), margin=6)
    return {
        "1. The group is stuck": group,
        "2. This order blocks it": record,
        "3. Its trace leads from the request through the topic to the worker's exception": trace,
    }


def take_stuck_order(path: Path) -> None:
    """Block a group on a new cluster, and save the three views below each other."""
    progress(path.name)
    # The consumer's exception is intended.
    logging.getLogger("millstream.process").disabled = True
    # Text without colored edges compresses better.
    with Cluster(brokers=1, config=_CONFIG) as cluster, chromium("--disable-lcd-text") as browser:
        address = cluster.bootstrap_servers
        window = ViewportSize(width=_WIDTH, height=_WINDOW_HEIGHT)
        page = browser.new_page(viewport=window, timezone_id="UTC")
        page.set_default_timeout(_TIMEOUT_MS)
        _place_orders(address)
        with _billing(address):
            views = _follow_the_order(page, address)
        figures = "".join(
            f'<p>{caption}</p><img src="data:image/png;base64,{b64encode(view).decode()}">'
            for caption, view in views.items()
        )
        sheet = browser.new_page()
        sheet.set_content(f"<style>{_STYLE}</style>{figures}")
        sheet.locator("body").screenshot(path=path)
