"""The console shows the exceptions of a real FastAPI application, and downloads lines as CSV."""

import csv
import json
import re
import subprocess
import sys
import traceback

import pytest
from playwright.sync_api import expect

from millstream import Producer
from millstream.testing import Cluster
from tests.console.pages import (
    PHONE,
    button,
    definition,
    field,
    lines,
    messages,
    open_dialog,
    submit,
    visit,
)

APPLICATION = """
import contextlib, http.client, logging, socket, sys, threading
import fastapi, uvicorn
from millstream.logging import MillstreamHandler

app = fastapi.FastAPI()

def price(currency):
    return {}[currency]

@app.get("/")
def checkout():
    try:
        price("CHF")
    except KeyError as error:
        raise ValueError("no <b>price</b>") from error

def request():
    with contextlib.closing(http.client.HTTPConnection(*listener.getsockname())) as client:
        client.request("GET", "/")
        client.getresponse().read()
    server.should_exit = True

server = uvicorn.Server(uvicorn.Config(app))
logging.getLogger("uvicorn").addHandler(MillstreamHandler("handler", bootstrap_servers=sys.argv[1]))
listener = socket.create_server(("127.0.0.1", 0))
threading.Thread(target=request).start()
server.run([listener])
"""


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    """The application's lines are in the topic ``handler`` as JSON, and in ``printed`` as text."""
    script = tmp_path_factory.mktemp("application") / "shop.py"
    script.write_text(APPLICATION)
    with Cluster(console_enable=True) as cluster:
        address = cluster.bootstrap_servers
        ship = [sys.executable, "-m", "millstream_server.cli", "ship", "-b", address]
        with script.with_suffix(".log").open("w") as log:
            subprocess.run([sys.executable, script, address], stderr=log, check=True, timeout=120)
        subprocess.run([*ship, "--topic", "printed", log.name], check=True, timeout=120)
        with Producer(bootstrap_servers=address) as producer:
            for number, message in enumerate(("=1+1", 'Zoë said "a, b"\nand left')):
                line = {"message": message, "attributes": {"=user": f"@{number}", "n": -number}}
                producer.send("attributes", json.dumps(line), timestamp_ms=1000 * (1 + number))
        yield cluster


@pytest.mark.full
@pytest.mark.parametrize("topic", ["handler", "printed"])
def test_a_row_shows_the_exception_and_its_details_begin_with_the_cause(page, topic):
    visit(page, "logs", topics=topic, q="ASGI")
    text = "Exception in ASGI application ValueError: no <b>price</b> caused by KeyError: 'CHF'"
    expect(messages(page)).to_have_text([re.compile(f"^{text}(?!.*Traceback)")])
    lines(page).click()
    expect(page.locator(".details h3")).to_have_text(["Cause", "Fields", "Record", "Traceback"])
    expect(page.locator(".cause li")).to_have_text(
        [
            "KeyError: 'CHF' in price (shop.py)",
            "which led to ValueError: no <b>price</b> in checkout (shop.py)",
        ]
    )


@pytest.mark.full
def test_on_a_phone_a_row_does_not_clip_the_exception(page):
    page.set_viewport_size(PHONE)
    visit(page, "logs", topics="printed", q="ASGI")
    expect(messages(page).locator(".thrown").last).to_be_in_viewport(ratio=0.99)


@pytest.mark.full
def test_a_row_shows_the_error_within_an_exception_group(page, cluster):
    with pytest.raises(ExceptionGroup) as raised:
        raise ExceptionGroup("unhandled errors", [KeyError("CHF")])
    line = {"message": "Failed", "exception": "".join(traceback.format_exception(raised.value))}
    with Producer(bootstrap_servers=cluster.bootstrap_servers) as producer:
        producer.send("grouped", json.dumps(line))
    visit(page, "logs", topics="grouped")
    expect(messages(page)).to_have_text(["Failed KeyError: 'CHF'"])


@pytest.mark.full
def test_attributes_are_shown_and_filtered_without_their_prefix(page):
    visit(page, "logs", topics="attributes", since="all", open="attributes:0:1")
    expect(definition(page, "n")).to_have_text("-1")
    button(page, "Show only this n").click()
    expect(messages(page)).to_have_text([re.compile(" n=-1")])
    expect(page.get_by_text("attributes.")).to_have_count(0)


def test_a_csv_download_has_the_chosen_columns_and_no_formula(page):
    visit(page, "logs", topics="attributes", since="all", columns="=user,n")
    expect(lines(page)).to_have_count(2)
    dialog = open_dialog(page, "Download")
    field(dialog, "Format").select_option("csv")
    with page.expect_download() as saved:
        submit(dialog, "Download")
    assert saved.value.suggested_filename.endswith(".csv")
    with saved.value.path().open(encoding="utf-8-sig", newline="") as file:
        assert list(csv.reader(file)) == [
            ["timestamp", "'=user", "n", "message", "exception"],
            ["1970-01-01T00:00:01.000Z", "'@0", "0", "'=1+1", ""],
            ["1970-01-01T00:00:02.000Z", "'@1", "-1", 'Zoë said "a, b"\nand left', ""],
        ]
