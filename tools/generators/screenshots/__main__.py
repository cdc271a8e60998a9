"""Takes the manual's screenshots of the console. With FOLDER, takes every screenshot in both themes
and at a phone's width, and saves them there instead."""

import os
import re
import tempfile
import time
from collections.abc import Callable
from pathlib import Path
from typing import Literal, NamedTuple

from playwright.sync_api import Browser, Page, ViewportSize

from millstream_server.cli.commands.nodes.local.sample.topics import ORDER_TOPIC
from tests.console.browser import chromium
from tools.figures import progress
from tools.generators.screenshots.scene import Scene, running_scene
from tools.generators.screenshots.stuck_order import take_stuck_order

_DOCS = Path(__file__).resolve().parents[3] / "docs" / "images"
# The charts of traffic and lag need some history.
_WARM_UP_S = 60
_SETTLE_MS = 700
_ERRORS = "logs?topics=@logs&q=level>=warning&since=1h"
_PATTERNS = "logs?topics=@logs&tab=patterns"
_CHART = "logs?topics=@logs&q=service=gateway&tab=chart&stat=p95(duration_ms)&by=path&top=5"


class Look(NamedTuple):
    """A theme and the size of a window."""

    theme: Literal["light", "dark"]
    size: ViewportSize


LOOKS = {
    "light": Look("light", {"width": 1360, "height": 820}),
    "dark": Look("dark", {"width": 1360, "height": 820}),
    "phone": Look("light", {"width": 390, "height": 800}),
}


def _click(*names: str) -> Callable[[Page], None]:
    def click(page: Page) -> None:
        for name in names:
            # The sidebar has buttons with the same values as the lines.
            text = re.compile(f"^(?!Show only|Exclude).*{name}")
            page.get_by_role("button", name=text).or_(
                page.get_by_role("link", name=text)
            ).first.click()

    return click


def _add_to_dashboard(page: Page) -> None:
    page.get_by_role("navigation", name="Views").wait_for()
    if (more := page.get_by_role("button", name="More actions")).is_visible():
        more.click()
    _click("Add to dashboard")(page)


def _unfold_rule_options(page: Page) -> None:
    _click("Create a rule")(page)
    page.get_by_text("More options").click()


class Shot(NamedTuple):
    """A screenshot."""

    name: str
    route: str
    prepare: Callable[[Page], None] = _click()
    #: The look in which the manual shows it, if it does.
    in_docs: str = ""


HEALTHY = (
    Shot("logs", "logs?topics=@logs&tab=problems", in_docs="light"),
    Shot("patterns", _PATTERNS),
    Shot("lines", "logs?topics=@logs&columns=level,service,duration_ms"),
    Shot("line", _PATTERNS, _click("PoolTimeout", "Show all matching lines", "ERROR"), "dark"),
    Shot("chart", _CHART, in_docs="dark"),
    Shot("table", f"{_CHART}&as=table"),
    Shot("fields", f"{_ERRORS}&sidebar=1&wrap=1"),
    Shot("saved", _ERRORS, _click("Saved searches")),
    Shot("trace", "logs?q=request_id=7f3a", _click("ERROR", "Whole trace"), "light"),
    Shot("slow-route", "dashboards/Overview", _click("products", "Go to the step")),
    Shot("spans", "logs?topics=@logs&spans=all"),
    Shot("surroundings", f"{_ERRORS}&view=json", _click("ERROR", "Surrounding lines")),
    Shot("json", f"{_ERRORS}&view=json", _click("ERROR")),
    Shot("live", "logs?live=1&since=5m"),
    Shot("no-hits", "logs?q=service:shop"),
    Shot("syntax-error", "logs?q=level=>error"),
    Shot("add-panel", _CHART, _add_to_dashboard),
    Shot("dashboards", "dashboards"),
    Shot("overview", "dashboards/Overview", in_docs="light"),
    Shot("dashboard", "dashboards/Shop", _click("Edit")),
    Shot("alerts", "alerts"),
    Shot("rule", "alerts", _click("Create a rule")),
    Shot("rule-options", "alerts", _unfold_rule_options),
    Shot("parsers", "parsers"),
    Shot("policies", "policies", _click("Create a policy")),
    Shot("usage", "usage?by=pattern"),
    Shot("topics", "topics"),
    Shot("create", "topics", _click("Create a topic")),
    Shot("records", f"topics/{ORDER_TOPIC}", in_docs="light"),
    Shot("settings", "topics/orders?tab=settings"),
    Shot("schemas", "topics/orders?tab=schemas"),
    Shot("schema-changes", "topics/orders?tab=schemas&view=changes"),
    Shot("trim", "topics/orders", _click("Trim", "All records")),
    Shot("groups", "groups"),
    Shot("group", "groups/billing", in_docs="light"),
    Shot("reset", "groups/billing", _click("Reset offsets")),
    Shot("healthy", "cluster"),
    Shot("users", "access"),
    Shot("tokens", "access?tab=tokens", _click("Create a token")),
    Shot("acls", "access?tab=acls"),
)
BROKER_DOWN = (
    Shot("cluster", "cluster", in_docs="dark"),
    Shot("topic", "topics/orders?tab=overview", in_docs="light"),
)


def _sign_in(browser: Browser, scene: Scene, look: Look, picture: Path | None) -> Page:
    page = browser.new_page(color_scheme=look.theme, viewport=look.size, timezone_id="UTC")
    page.goto(f"http://{scene.cluster.plan.with_role('broker')[0].address}/")
    page.get_by_role("button", name="Token", exact=True).click()
    page.get_by_role("textbox", name="Token").fill(scene.token)
    if picture:
        page.screenshot(path=picture)
    page.get_by_role("button", name="Sign in").click()
    page.get_by_role("navigation", name="Main").wait_for()
    return page


def _take(page: Page, shot: Shot, path: Path) -> None:
    progress(path.name)
    # Leaving the page closes its dialogs.
    page.evaluate("location.hash = '#/none'")
    page.get_by_text("There is no such page").wait_for()
    page.evaluate("route => location.hash = `#/${route}`", shot.route)
    shot.prepare(page)
    page.mouse.move(0, 0)
    page.wait_for_timeout(_SETTLE_MS)
    page.wait_for_function("() => !document.querySelector('.skeleton, progress')")
    page.get_by_text("Searching the whole retention").wait_for(state="hidden")
    page.screenshot(path=path)


def main() -> None:
    """Start the cluster, take the screenshots, and stop a broker for the last ones."""
    every = Path(folder) if (folder := os.environ.get("FOLDER")) else None
    (every or _DOCS).mkdir(parents=True, exist_ok=True)
    take_stuck_order((every or _DOCS) / "stuck-order.png")
    with (
        tempfile.TemporaryDirectory() as data,
        running_scene(Path(data)) as scene,
        chromium() as browser,
    ):
        pages = {
            name: _sign_in(browser, scene, look, every and every / f"sign-in-{name}.png")
            for name, look in LOOKS.items()
        }

        def take_all(shots: tuple[Shot, ...]) -> None:
            for shot in shots:
                for name, page in pages.items():
                    if every:
                        _take(page, shot, every / f"{shot.name}-{name}.png")
                    elif name == shot.in_docs:
                        _take(page, shot, _DOCS / f"{shot.name}.png")

        time.sleep(_WARM_UP_S)
        take_all(HEALTHY)
        scene.cluster.kill(scene.cluster.plan.with_role("broker")[-1].name)
        for page in pages.values():
            page.evaluate("location.hash = '#/cluster'")
            page.get_by_text("under-replicated").wait_for()
        take_all(BROKER_DOWN)


if __name__ == "__main__":
    main()
