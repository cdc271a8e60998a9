"""``program | millstream ship`` and ``millstream ship -- program``, as real processes."""

import gzip
import json
import os
import signal
import subprocess
import sys
import uuid
from contextlib import ExitStack, suppress

import pytest

from millstream import search, search_counts
from millstream.testing import Cluster
from millstream_server.cli.main import main
from tests.fakes.broker import FakeCluster
from tests.waiting import LIMIT_S, wait_until

pytestmark = pytest.mark.slow

PROGRAM = """
import signal, sys
from millstream_server.shipper.pipes import run, spool_sender
from millstream_server.cli.start import main
run._GRACE_S, spool_sender._NOTICE_S, spool_sender._STOP_S = float(sys.argv.pop(1)), 0.1, 600
signal.signal(signal.SIGINT, signal.default_int_handler)  # A background test run ignores it.
sys.exit(main())
"""
# Prints the number of calls within the busiest function of Millstream, in any thread, and its name.
COUNTS_CALLS = """
import collections, sys, threading
from millstream_server.shipper.pipes import run
from millstream_server.cli.main import main
calls = collections.Counter()
def count(frame, event, argument):
    if event.endswith("call") and frame.f_globals.get("__name__", "").startswith("millstream"):
        calls[frame.f_code.co_qualname] += 1
threading.setprofile(count)
sys.setprofile(count)
main(sys.argv[1:])
sys.setprofile(None)
print(*reversed(calls.copy().most_common(1)[0]))
"""
PRINTS_SIGNALS = """
import signal
numbers = {signal.SIGINT, signal.SIGUSR1, signal.SIGTERM}
signal.pthread_sigmask(signal.SIG_BLOCK, numbers)
print("ready")
while (number := signal.sigwait(numbers)) != signal.SIGTERM:
    print(number.name)
print("goodbye")
"""
# Prints more than the smallest spool holds.
FLOODS = ("--spool-bytes", "1048576", "--", "seq", "-f", "%01000.0f", "3000")
FLOOD = [b"%01000d" % number for number in range(1, 3001)]


class Ship:
    def __init__(self, process, folder):
        self.process = process
        self.stdout, self.stderr = (folder / "out").read_text, (folder / "err").read_text

    def wait_for(self, text):
        wait_until(lambda: text in self.stdout() + self.stderr(), self.stderr)

    def finish(self, data=b""):
        self.process.communicate(data, LIMIT_S)
        return self.process.returncode


@pytest.fixture(scope="module")
def node():
    with Cluster(message_max_bytes=2_000) as started:
        yield started.bootstrap_servers


@pytest.fixture
def cluster():
    with FakeCluster() as running:
        running.create_topic("logs")
        yield running


@pytest.fixture
def ship(cluster, tmp_path):
    def kill(process):
        with suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)

    def start(*words, address=cluster.bootstrap, grace_s=600, stdout=None):
        folder = tmp_path / uuid.uuid4().hex
        folder.mkdir()
        command = [sys.executable, "-c", PROGRAM, str(grace_s), "ship", "-b", address]
        command += ["--state-dir", str(tmp_path / "state"), "--timeout", "80s", *words]
        with (folder / "out").open("w") as out, (folder / "err").open("w") as err:
            files = {"stdin": subprocess.PIPE, "stdout": stdout or out, "stderr": err}
            process = subprocess.Popen(command, **files, bufsize=0, start_new_session=True)
        stack.enter_context(process)
        stack.callback(kill, process)
        return Ship(process, folder)

    with ExitStack() as stack:
        yield start


def spooled(tmp_path):
    return b"".join(path.read_bytes() for path in tmp_path.glob("state/spool/*/*.spool"))


def test_compressed_stdin_arrives_with_times_fields_and_joined_lines(ship, node):
    failure = "2026-01-05 08:00:00,250 ERROR failed\n\tat shop.Cart.pay(Cart.java:7)"
    run = ship("--service", "shop", "--host", "web-1", "--timezone", "+01:00", address=node)
    assert run.finish(gzip.compress(failure.encode())) == 0
    [hit] = search("logs", "level>=error service=shop host=web-1", bootstrap_servers=node)
    assert (hit.text, hit.timestamp_ms) == (failure, 1767596400250)


def test_a_long_line_is_split_to_fit_the_limit_of_the_brokers(ship, node):
    lines = ["first", "word " * 1_000 + "end", "last"]
    run = ship("-t", "logs.long", address=node)
    assert run.finish("\n".join(lines).encode()) == 0
    hits = sorted(search("logs.long", "", bootstrap_servers=node), key=lambda hit: hit.offset)
    assert (len(hits), b"".join(hit.value for hit in hits).decode()) == (5, "".join(lines))


def test_a_journal_entry_keeps_its_service_host_and_time(ship, node):
    entry = {
        "__CURSOR": "s=1;i=2",
        "__REALTIME_TIMESTAMP": "1767596400250000",
        "PRIORITY": "3",
        "SYSLOG_IDENTIFIER": "sshd",
        "_HOSTNAME": "web-2",
        "MESSAGE": "no host key",
    }
    assert ship("-t", "logs.journal", address=node).finish(json.dumps(entry).encode()) == 0
    [hit] = search("logs.journal", "level>=error", bootstrap_servers=node)
    assert (hit.core_fields().message, hit.timestamp_ms) == ("no host key", 1767596400250)
    groups = search_counts("logs.journal", by=["service", "host"], bootstrap_servers=node)
    assert [group.values for group in groups] == [("sshd", "web-2")]


def test_a_command_keeps_its_input_output_arguments_and_exit_code(ship, node):
    script = 'cat; printf "%s" "$*" >&2; exit 7'
    run = ship("-t", "logs.sh", "--", "sh", "-c", script, "sh", "--help", "--", address=node)
    assert (run.finish(b"typed\n"), run.stdout(), run.stderr()) == (7, "typed\n", "--help --")
    for stream, text in (("stdout", "typed"), ("stderr", "--help --")):
        hits = search("logs.sh", f"service=sh stream={stream}", bootstrap_servers=node)
        assert [hit.text for hit in hits] == [text]


def test_ship_dies_by_the_signal_that_killed_its_command(ship, cluster):
    assert ship("--", "sh", "-c", "echo last; kill -9 $$").finish() == -signal.SIGKILL
    assert cluster.values("logs") == [b"last"]


@pytest.mark.parametrize(
    ("words", "code", "text"),
    [
        ("-- ./missing", 127, "cannot run ./missing"),
        ("-- /", 126, "cannot run /"),
        ("--", 2, "a command must follow"),
        ("sh job.sh", 2, "millstream ship -- sh job.sh"),
        ("app.log -- true", 2, "either files"),
        ("-t a/b -- true", 2, "has characters other than"),
        ("--dry-run -- false", 0, "would run false"),
    ],
)
def test_a_command_that_is_not_run_is_explained(cluster, tmp_path, capsys, words, code, text):
    common = ["ship", "-b", cluster.bootstrap, "--state-dir", str(tmp_path)]
    assert main([*common, *words.split()]) == code
    assert text in capsys.readouterr().err


def test_a_command_gets_each_signal_once(ship, cluster):
    run = ship("--", sys.executable, "-c", PRINTS_SIGNALS)
    run.wait_for("ready")
    os.killpg(run.process.pid, signal.SIGINT)  # as a terminal does
    run.process.send_signal(signal.SIGUSR1)
    run.wait_for("SIGUSR1")
    run.process.send_signal(signal.SIGINT)
    run.wait_for("SIGUSR1\nSIGINT")
    run.process.terminate()
    assert run.finish() == 0
    assert cluster.values("logs") == [b"ready", b"SIGINT", b"SIGUSR1", b"SIGINT", b"goodbye"]


def test_a_command_notices_that_the_reader_of_its_output_has_exited(ship):
    run = ship("--", "yes", "x" * 1000, stdout=subprocess.PIPE)
    run.process.stdout.close()
    assert run.process.wait(LIMIT_S) == -signal.SIGPIPE


def test_a_background_process_of_the_command_does_not_keep_ship_running(ship, cluster):
    run = ship("--", "sh", "-c", "sleep 300 & echo started", grace_s=0)
    assert (run.finish(), cluster.values("logs")) == (0, [b"started"])
    assert "stdout is still open" in run.stderr()


def test_ctrl_c_on_a_pipeline_keeps_the_last_lines_of_the_program(ship, cluster):
    run = ship()
    run.process.stdin.write(b"working\n")
    wait_until(lambda: cluster.values("logs"), "a line of a quiet pipe arrives")
    run.process.send_signal(signal.SIGINT)
    assert run.finish(b"shutting down\nbye") == -signal.SIGINT
    assert cluster.values("logs") == [b"working", b"shutting down", b"bye"]


def test_no_python_function_runs_once_per_line_of_a_pipe(cluster, tmp_path):
    command = [sys.executable, "-c", COUNTS_CALLS, "ship", "-b", cluster.bootstrap]
    command += ["--state-dir", str(tmp_path), "--service", "shop"]
    lines = b"2026-01-05 08:00:00 INFO paid\n" * 20_000
    calls, function = subprocess.check_output(command, input=lines, timeout=LIMIT_S).split()
    assert int(calls) < 10_000, function
    assert len(cluster.values("logs")) == 20_000


def test_later_runs_deliver_once_what_runs_in_an_outage_left(ship, cluster, tmp_path):
    cluster.brokers[0].stop()
    command = ship("--timeout", "100ms", "--", "echo", "command")
    piped, killed = ship("--timeout", "100ms"), ship()
    killed.process.stdin.write(b"killed\n")
    assert (command.finish(), command.stdout()) == (0, "command\n")
    assert piped.finish(b"piped\n") != 0
    assert "sends spooled lines" in command.stderr()
    wait_until(lambda: b"killed" in spooled(tmp_path), "the line is in the spool")
    killed.process.kill()
    killed.finish()
    cluster.brokers[0].start()
    runs = ship(), ship()
    assert [run.finish(b"later") for run in runs] == [0, 0]
    *lines, notice = sorted(cluster.values("logs"))
    assert lines == [b"command", b"killed", b"later", b"later", b"piped"]
    assert f"(process {killed.process.pid}) was killed" in notice.decode()
    assert sum(run.stderr().count("possible gap") for run in runs) == 1
    assert not spooled(tmp_path)


@pytest.mark.sampled
@pytest.mark.parametrize("is_usable", [True, False], ids=["full", "unusable"])
def test_a_spool_without_space_pauses_the_command(ship, cluster, tmp_path, is_usable):
    if not is_usable:
        (tmp_path / "state").touch()
    cluster.brokers[0].stop()
    run = ship(*FLOODS)
    run.wait_for("the input is not read")
    assert len(spooled(tmp_path)) <= 1048576
    assert len(run.stdout().split()) < len(FLOOD)
    cluster.brokers[0].start()
    assert (run.finish(), cluster.values("logs")) == (0, FLOOD)


def test_a_stop_with_a_full_spool_keeps_all_output(ship, cluster):
    cluster.brokers[0].stop()
    run = ship(*FLOODS)
    run.wait_for("the input is not read")
    run.process.terminate()
    run.finish()
    cluster.brokers[0].start()
    assert (ship().finish(), cluster.values("logs")) == (0, run.stdout().encode().split())


def test_gaps_are_reported_on_stderr_and_in_the_topic(ship, cluster, tmp_path):
    cluster.brokers[0].stop()
    ship("--timeout", "100ms").finish(b"first\nsecond\nthird\n")
    [path] = tmp_path.glob("state/spool/*/*.spool")
    path.write_bytes(path.read_bytes().replace(b"second", b"broken"))
    cluster.brokers[0].start()
    run = ship()
    assert run.finish(gzip.compress(b"fourth\n")[:-4]) == 1
    assert {b"first", b"third", b"fourth"} < set(cluster.values("logs"))
    for reason in ("the spool was corrupt", "the gzip data is incomplete"):
        assert reason in run.stderr()
        assert reason in str(cluster.values("logs"))


def test_future_times_and_a_topic_outside_the_log_topics_are_explained(ship, cluster):
    cluster.create_topic("shop")
    run = ship("-t", "shop")
    assert run.finish(b"2150-01-01 00:00:00 INFO a\n" * 3) == 0
    assert run.stderr().count("times in the future") == 1
    assert "@logs covers shop only if" in run.stderr()
