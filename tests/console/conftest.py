"""A browser for each test module, and a page that fails its test if it misbehaves."""

import fcntl
import subprocess

import pytest
from playwright.sync_api import expect

from tests.console.appearance import problems_of
from tests.console.browser import chromium
from tests.console.pages import SOURCE, TIMEOUT_MS, address_of
from tests.programs import installed

_REPORT_VIOLATIONS = """
addEventListener("securitypolicyviolation", (event) =>
  console.error(`${event.blockedURI} violates ${event.violatedDirective}`));
"""


@pytest.fixture(scope="module")
def browser():
    """Playwright runs an event loop in this thread, so it must stop before other modules run."""
    installed("chromium", "chromium")
    expect.set_options(timeout=TIMEOUT_MS)
    with chromium() as browser:
        yield browser


@pytest.fixture
def other_origins():
    """The beginnings of the other URLs that a module's pages may request."""
    return ()


@pytest.fixture
def time_zone():
    """The time zone of a module's pages."""
    return "UTC"


@pytest.fixture
def page(browser, cluster, other_origins, time_zone):
    """A tab for the first broker of the module's ``cluster``. The test fails if any of its tabs
    has an error, violates the content security policy, or sends a request to another host."""
    origin = f"http://{address_of(cluster)}"
    context = browser.new_context(
        base_url=origin,
        viewport={"width": 1280, "height": 900},
        timezone_id=time_zone,
        reduced_motion="reduce",
        permissions=["clipboard-read", "clipboard-write"],
    )
    context.set_default_timeout(TIMEOUT_MS)
    context.add_init_script(_REPORT_VIOLATIONS)
    problems = []

    def check_message(message):
        # Chromium also logs each call that fails, which is not an error of the page.
        if message.type == "error" and not message.text.startswith("Failed to load resource"):
            problems.append(f"logged error: {message.text}")

    def check_request(request):
        if not request.url.removeprefix("blob:").startswith((f"{origin}/", *other_origins)):
            problems.append(f"request to another host: {request.url}")

    context.on("console", check_message)
    context.on("request", check_request)
    context.on("weberror", lambda event: problems.append(f"uncaught error: {event.error.stack}"))
    yield context.new_page()
    context.close()
    assert problems == []


@pytest.fixture(scope="session")
def node_modules():
    """Install the console's npm packages, and return their folder."""
    installed("npm", "npm")
    with (SOURCE / "Makefile").open() as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)  # Tests run in several processes.
        subprocess.run([installed("make", "make"), "-C", SOURCE, "install"], check=True)
    return SOURCE / "node_modules"


@pytest.fixture
def problems(page, node_modules):
    """A function that returns the problems of what the page shows."""
    axe = (node_modules / "axe-core/axe.min.js").read_text()
    return lambda: problems_of(page, axe)
