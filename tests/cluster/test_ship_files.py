"""``millstream ship`` sends files to a real node, where searches find their lines."""

import gzip
import json
import os
import shlex
import subprocess
import sys
import uuid
from contextlib import ExitStack
from urllib.request import urlopen

import pytest

from millstream import Admin, Parser
from millstream_server.cli.main import main
from tests.waiting import LIMIT_S, wait_until


class User:
    """Runs commands for one topic, in one folder."""

    def __init__(self, node, folder, capsys):
        self.node, self.folder, self.capsys = node, folder, capsys
        self.topic = f"logs.{uuid.uuid4().hex}"
        self.processes = ExitStack()

    def write(self, name, text):
        (path := self.folder / name).parent.mkdir(parents=True, exist_ok=True)
        with path.open("ab") as file:
            file.write(text.encode() if isinstance(text, str) else text)

    def run(self, *arguments, codes=(0,)):
        code = main([*arguments, "-b", self.node.address, "--timeout", str(LIMIT_S)])
        output = self.capsys.readouterr()
        assert code in codes, output.err
        return output

    def ship(self, pattern, *options, code=0):
        return self.run(*self._arguments(pattern), *options, codes=[code]).err

    def follow(self, pattern, stderr_name):
        command = [sys.executable, "-m", "millstream_server.cli", *self._arguments(pattern)]
        with (self.folder / stderr_name).open("w") as stderr:
            process = subprocess.Popen([*command, "-f", "-b", self.node.address], stderr=stderr)
        self.processes.enter_context(process)
        self.processes.callback(process.kill)
        return process

    def find(self, *arguments):
        hits = self.run("search", self.topic, *arguments, codes=(0, 1)).out.splitlines()
        return [json.loads(hit)["value"] for hit in hits]

    def _arguments(self, pattern):
        state = ["--state-dir", str(self.folder / "state")]
        return ["ship", str(self.folder / pattern), "-t", self.topic, "--host", "web-1", *state]


@pytest.fixture
def user(shared_node, tmp_path, capsys):
    user = User(shared_node, tmp_path, capsys)
    with user.processes:
        yield user


def test_a_file_keeps_its_order_in_a_topic_with_several_partitions(user):
    lines = [f"{number} a line {'of an ordinary length ' * 10}" for number in range(5000)]
    user.write("app.log", "\n".join(lines))
    assert "would send 5,000 records" in user.ship("app.log", "--dry-run")
    assert not (user.folder / "state").exists()
    assert "found no times" in user.ship("app.log")
    assert "already sent; --again" in user.ship("app.log")
    assert user.find() == lines


def test_old_lines_keep_their_times_and_the_summary_finds_them(user):
    lines = [f'{{"time": "{year}-07-01 12:00:00", "n": {year}}}\n' for year in (2019, 1999, 2024)]
    user.write("app.log.1.gz", gzip.compress("".join(lines).encode()))
    summary = user.ship("*.gz", "--timezone", "Europe/Berlin")
    assert len(user.find(*shlex.split(summary.rpartition(user.topic)[2]))) == 3
    (hit,) = user.find("--since", "1999-07-01T10:00:00Z", "--until", "1999-07-01T10:00:01Z")
    assert "1999" in str(hit)
    assert user.find("--since", "5m") == []


@pytest.mark.parametrize("pack", [bytes, gzip.compress])
def test_a_copy_of_the_syslog_of_last_year_stays_in_one_year(user, pack):
    lines = [f"Nov {day} 08:00:00 web cron[1]: {'job ' * 50}" for day in range(10, 20)]
    user.write("syslog", pack("\n".join(lines).encode()))
    os.utime(user.folder / "syslog", (1_700_000_000,) * 2)  # 2023-11-14
    assert "--since 2022-11-10T08" in user.ship("syslog", "--timezone", "UTC")
    assert user.find() == lines


def test_the_logs_of_nginx_have_their_service_level_and_status(user):
    access = '127.0.0.1 - - [05/Jan/2026:08:00:00 +0000] "POST /pay HTTP/1.1" 502 157 "-" "curl/8"'
    error = "2026/01/05 08:00:01 [error] 40#40: *23 connect() failed (111: Connection refused)"
    user.write("nginx/access.log", access + "\n")
    user.write("nginx/error.log", error + "\n")
    user.ship("nginx", "--timezone", "UTC")
    assert user.find("level>=error refused") == [error]
    assert user.find("status>=500") == user.find("file=*access.log") == [access]
    assert user.find("service=nginx host=web-1") == [access, error]


def test_a_container_has_its_name_and_its_traceback_is_one_error(user):
    rows = ["ERROR gateway is down", "Traceback (most recent call last):"]
    rows += ['  File "app.py", line 3, in <module>', "    main()", "KeyError: 7"]
    container = "3f9a" * 16
    user.write(f"{container}/config.v2.json", '{"Name": "/shop-web-1"}')
    for row in rows:
        line = {"log": row + "\n", "stream": "stderr", "time": "2026-01-05T08:00:00.123456789Z"}
        user.write(f"{container}/{container}-json.log", json.dumps(line) + "\n")
    user.ship("*/*-json.log")
    for query in ("level>=error", "exception=*", "service=shop-web-1 stream=stderr"):
        assert user.find(query) == ["\n".join(rows)]


def test_a_line_is_split_to_fit_the_limit_of_the_topic(user):
    user.run("topic", "create", user.topic, "-c", "max.message.bytes=2000")
    user.write("app.log", "x" * 10_000 + "\n")
    assert "split into several records" in user.ship("app.log")
    assert "".join(user.find()) == "x" * 10_000


def test_rejected_lines_fail_every_run(user):
    user.run("topic", "create", user.topic, "-c", "message.timestamp.before.max.ms=1000")
    user.write("app.log", "2020-01-01T00:00:00Z old\n")
    for _ in range(2):
        assert "message.timestamp.before.max.ms" in user.ship("app.log", code=67)


def test_mistakes_get_clear_errors(user):
    assert "no file matches" in user.ship("none.log", code=1)
    assert "Europe/Berlin" in user.ship("none.log", "--timezone", "Mars", code=2)
    user.topic += ".compacted"
    user.run("topic", "create", user.topic, "-c", "cleanup.policy=compact")
    assert "only the last line" in user.ship("none.log", code=2)


@pytest.mark.full
def test_a_second_shipper_takes_over_after_an_outage_a_rotation_and_a_kill(user, own_node):
    user.node = own_node
    user.run("topic", "create", user.topic)
    user.write("app.log", "a\n")
    first = user.follow("*.log", "first.txt")
    wait_until(user.find, "the first line", 0.2)
    second = user.follow("*.log", "second.txt")
    wait_until(lambda: "another `millstream ship`" in (user.folder / "second.txt").read_text())
    assert user.find() == ["a"]
    own_node.kill()
    user.write("app.log", "b\n")
    (user.folder / "app.log").rename(user.folder / "app.log.1")
    user.write("app.log", "c\n")
    first.kill()
    own_node.start()
    wait_until(lambda: set(user.find()) == set("abc"), "all lines", 0.2)
    second.terminate()
    second.wait(LIMIT_S)
    assert "sent 0 records" in user.ship("*.log")


def test_the_lines_of_a_pod_get_its_names_and_the_given_fields(user):
    user.write("pods/prod_cart-7d_0f8e/app/0.log", "first\n")
    user.write(f"containers/cart-7d_test_app-{'a' * 64}.log", "second\n")
    user.ship("**/*.log", "--field", "env=eu")
    assert user.find("namespace=prod pod=cart-7d container=app env=eu") == ["first"]
    assert user.find("namespace=test pod=cart-7d container=app env=eu") == ["second"]


def test_a_parser_dates_and_joins_the_lines_of_files_pipes_and_uploads(user):
    entry = "ERROR~31.01.26 12h00~no stock of\ntea"
    parser = Parser(
        user.topic,
        topics=[user.topic],
        where="service=app OR env=eu",
        pattern="<level>~<time>~<message>",
        time_layout="%d.%m.%y %Hh%M",
        time_zone="+01:00",
    )
    address = user.node.address
    with Admin(bootstrap_servers=address) as admin:
        admin.apply_parsers([parser])
        user.write("app.log", entry)
        assert "found no times" not in user.ship("app.log")
        command = [sys.executable, "-m", "millstream_server.cli", "ship", "-b", address]
        command += ["-t", user.topic, "--field", "env=eu", "--state-dir", user.folder / "state"]
        subprocess.run(command, input=entry.encode(), check=True, timeout=LIMIT_S)
        urlopen(f"http://{address}/v1/lines?topic={user.topic}&service=app", entry.encode()).close()
        admin.delete_parser(parser.name)
    assert user.find("--since", "2026-01-31T11:00Z", "--until", "2026-01-31T11:01Z") == [entry] * 3


def test_searches_and_erasures_follow_a_parser_that_changes_after_the_lines_arrived(user):
    user.write("app.log", "".join(f"paid|{number % 100}|7\n" for number in range(300)))
    user.ship("app.log")
    with Admin(bootstrap_servers=user.node.address) as admin:
        for pattern, count in (("<_>|<_>|<invoice>", 300), ("<_>|<invoice>|<_>", 3)):
            admin.apply_parsers([Parser(user.topic, pattern=pattern, topics=[user.topic])])
            assert len(user.find("invoice=7")) == count
        user.run("erase", user.topic, "invoice=7", "--yes")
        admin.delete_parser(user.topic)
    assert user.find("invoice=*") == []
    assert len(user.find("paid")) == 297
