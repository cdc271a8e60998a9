"""A line gets the same time, whichever way it is sent."""

import json
import time
import uuid
from datetime import datetime

import pytest

from millstream import search
from millstream.testing import Cluster
from millstream_server.cli.main import main
from tests.cluster.loki_pushes import as_json, as_otlp, push
from tests.cluster.uploads import post

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module")
def address():
    with Cluster() as cluster:
        yield cluster.bootstrap_servers


def upload(address, line, _time_ns, _folder):
    assert post(address, "", line.encode())[0] == 200


def ship(address, line, _time_ns, folder):
    (folder / "app.log").write_text(f"{line}\n")
    options = ["--state-dir", str(folder / "state"), "-b", address]
    assert main(["ship", str(folder / "app.log"), *options]) == 0


def push_to_loki(address, line, time_ns, _folder):
    assert push(address, as_json(({"app": "shop"}, [(time_ns, line)])))[0] == 204


def export(address, line, time_ns, _folder, path="/v1/logs"):
    body = as_otlp({}, {"body": line, "timeUnixNano": str(time_ns)})
    assert push(address, body, path=path)[0] == 200


def export_to_loki(address, line, time_ns, folder):
    export(address, line, time_ns, folder, "/otlp/v1/logs")


def stored_times_ms(send, address, folder, stated, repeats=1):
    """Send a JSON line that ends with its time. Return the timestamps of its records."""
    word = f"w{uuid.uuid4().hex}"
    line = json.dumps({"msg": f"{word} " * repeats, "time": stated})
    send(address, line, seconds_of(stated) * 10**9, folder)
    return [hit.timestamp_ms for hit in search("@logs", word, bootstrap_servers=address)]


def seconds_of(stated):
    return int(datetime.fromisoformat(stated).timestamp())


@pytest.mark.parametrize("send", [upload, ship, push_to_loki, export_to_loki])
def test_all_pieces_of_a_long_json_line_have_its_own_time(send, address, tmp_path):
    stated = "2026-01-05T08:00:00Z"
    times_ms = stored_times_ms(send, address, tmp_path, stated, repeats=45_000)
    assert times_ms == [seconds_of(stated) * 1000] * 2


@pytest.mark.parametrize("send", [upload, ship, push_to_loki, export, export_to_loki])
@pytest.mark.parametrize("stated", ["2226-01-05T08:00:00Z", "2262-04-11T23:47:16Z"])
def test_a_time_is_kept_if_its_nanoseconds_fit_into_63_bits(send, stated, address, tmp_path):
    assert stored_times_ms(send, address, tmp_path, stated) == [seconds_of(stated) * 1000]


@pytest.mark.parametrize("send", [upload, ship, export_to_loki])
def test_a_later_time_is_replaced_by_that_of_the_arrival(send, address, tmp_path):
    [time_ms] = stored_times_ms(send, address, tmp_path, "2262-04-11T23:47:17Z")
    assert time_ms == pytest.approx(time.time() * 1000, abs=3_600_000)
