"""Opens pages of the console, and notes inside them when elements appear."""

import json
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager

from playwright.sync_api import Browser, Page

LINES = ".line-list .line"
HISTOGRAM = ".histogram .chart canvas"

# The callback of an animation frame runs before the frame is painted, and a task that it queues
# runs afterwards.
_WATCH = """
window.appeared = Promise.all(Object.entries(%s).map(([name, selectors]) =>
  new Promise((resolve, reject) => {
    setTimeout(() => reject(new Error(`${name} did not appear`)), 120000);
    const observer = new MutationObserver(() => {
      if (!selectors.every((selector) => document.querySelector(selector))) return;
      observer.disconnect();
      requestAnimationFrame(() => setTimeout(() => resolve([name, performance.now()])));
    });
    observer.observe(document, { childList: true, subtree: true });
  })
)).then(Object.fromEntries);
"""
_SHIFT_CLOCK = "{ const now = Date.now; Date.now = () => now() + %d; }"


@contextmanager
def opened(
    browser: Browser,
    address: str,
    route: str,
    pictures: Mapping[str, Sequence[str]],
    clock_shift_ms: int = 0,
) -> Iterator[tuple[Page, dict[str, float]]]:
    """Open a page with an empty cache, and wait for the pictures, each of which is a list of CSS
    selectors. Yield the page, and the milliseconds from the navigation to each picture."""
    with browser.new_context(viewport={"width": 1440, "height": 900}) as context:
        page = context.new_page()
        page.add_init_script(_WATCH % json.dumps(pictures))
        if clock_shift_ms:
            page.add_init_script(_SHIFT_CLOCK % clock_shift_ms)
        page.goto(f"http://{address}/#/{route}", wait_until="commit")
        yield page, page.evaluate("window.appeared")
