"""``program | millstream produce`` loses no line in an outage, and reports any loss immediately."""

import signal
import subprocess
import sys
from contextlib import ExitStack

import pytest

from tests.fakes.broker import FakeCluster, Fault
from tests.waiting import wait_until

pytestmark = pytest.mark.slow

# The command, with short periods, and with an SDK whose records expire almost at once by default.
PROGRAM = """
import signal, sys
from millstream import ProducerConfig
from millstream_server.cli.commands.records import graceful_stop
from millstream_server.cli.commands.records import line_sender
from millstream_server.cli.start import main
line_sender._STALL_S, line_sender._CHECK_PERIOD_S = 0.3, 0.05
ProducerConfig.__init__.__kwdefaults__["delivery_timeout_ms"] = 1
ProducerConfig.validate = lambda config: None
graceful_stop._NOTICE_S, graceful_stop._READ_S = 0.3, float(sys.argv.pop(1))
signal.signal(signal.SIGINT, signal.default_int_handler)  # A background test run ignores it.
sys.exit(main())
"""
LIMITS = ("-X", "default.api.timeout.ms=60000", "-X", "max.block.ms=100")


class Command:
    def __init__(self, process, stderr):
        self.process = process
        self._stderr = stderr

    def write(self, *lines):
        self.process.stdin.write(b"".join(line + b"\n" for line in lines))

    def wait_for(self, text):
        wait_until(
            lambda: self.process.poll() is not None or text in self._stderr.read_text(), text
        )
        assert text in self._stderr.read_text()

    def finish(self):
        self.process.stdin.close()
        return self.process.wait(60)


@pytest.fixture
def cluster():
    with FakeCluster() as running:
        running.create_topic("t", 2)
        yield running


@pytest.fixture
def produce(cluster, tmp_path):
    def start(*options, read_s=600, limits=LIMITS):
        command = [sys.executable, "-c", PROGRAM, str(read_s), "produce", "t"]
        command += ["-b", cluster.bootstrap, *limits, *options]
        stderr = stack.enter_context((tmp_path / "stderr").open("w"))
        process = subprocess.Popen(command, stdin=subprocess.PIPE, stderr=stderr, bufsize=0)
        stack.enter_context(process)
        stack.callback(process.kill)
        return Command(process, tmp_path / "stderr")

    with ExitStack() as stack:
        yield start


def begin_outage(cluster, command):
    command.write(b"first")
    wait_until(lambda: cluster.values("t"), "the first line arrives")
    cluster.brokers[0].stop()


@pytest.mark.parametrize(("count", "width"), [(200, 3), (30, 1_000)], ids=["lines", "bytes"])
def test_a_full_buffer_pauses_the_input_and_no_line_is_lost(cluster, produce, count, width):
    command = produce("-p", "0", "-X", "buffer.memory=16384", "-X", "max.request.size=2048")
    begin_outage(cluster, command)
    lines = [b"%0*d" % (width, number) for number in range(count)]
    command.write(*lines)
    command.wait_for("the input is not read")
    cluster.brokers[0].start()
    wait_until(lambda: len(cluster.values("t")) > count, "all lines arrive")
    command.wait_for("t accepts records again")
    assert command.finish() == 0
    assert cluster.values("t") == [b"first", *lines]


def test_a_lost_line_is_reported_while_the_input_is_silent_even_with_quiet(cluster, produce):
    cluster.move_leader("t", 0, None)
    cluster.script("t", 1, Fault("RECORD_TOO_LARGE"))
    command = produce("-J", "-q")
    command.write(b'{"value": "waits", "partition": 0}', b'{"value": "fails", "partition": 1}')
    command.wait_for("1 record was not sent (line 2)")
    cluster.move_leader("t", 0, 1)
    assert command.finish() != 0
    assert cluster.values("t") == [b"waits"]


def test_a_paused_command_times_out_once_the_program_has_exited(cluster, produce):
    limits = ("-X", "buffer.memory=16384", "-X", "max.request.size=2048")
    command = produce("-p", "0", "--timeout", "100ms", *limits)
    begin_outage(cluster, command)
    command.write(*[b"x"] * 200)
    command.wait_for("the input is not read")
    assert command.finish() != 0
    command.wait_for("the input was not read after line")


@pytest.mark.parametrize(
    ("number", "code"), [(signal.SIGINT, 130), (signal.SIGTERM, -signal.SIGTERM)]
)
def test_lines_that_are_written_after_a_signal_are_sent(cluster, produce, number, code):
    command = produce("-p", "0")
    command.write(b"first")
    wait_until(lambda: cluster.values("t"), "the first line arrives")
    command.process.send_signal(number)
    command.wait_for("reading until the program exits")
    command.write(b"bye")
    assert command.finish() == code
    command.wait_for("sent 2 records to t")
    assert cluster.values("t") == [b"first", b"bye"]


def test_a_pipe_that_stays_open_after_a_signal_yields_no_partial_record(cluster, produce):
    command = produce("-p", "0", read_s=0)
    command.process.stdin.write(b"first\nhal")
    wait_until(lambda: cluster.values("t"), "the first line arrives")
    command.process.send_signal(signal.SIGINT)
    assert command.process.wait(60) == 130
    command.wait_for("(line 2): the line was incomplete")
    command.wait_for("the input was not read after line 2")
    assert cluster.values("t") == [b"first"]


def interrupt_in_an_outage(cluster, produce, timeout):
    cluster.move_leader("t", 0, None)
    command = produce("-p", "0", "-X", "max.block.ms=60000", "--timeout", timeout)
    command.write(b"a", b"b")
    command.wait_for("buffering the input from line 1 on")
    command.process.send_signal(signal.SIGINT)
    command.wait_for("2 lines are buffered")
    command.write(b"bye")
    command.process.stdin.close()
    return command


def test_buffered_lines_are_sent_if_the_cluster_returns_after_a_signal(cluster, produce):
    command = interrupt_in_an_outage(cluster, produce, "1h")
    command.wait_for("for the cluster")
    cluster.move_leader("t", 0, 1)
    assert command.finish() == 130
    assert cluster.values("t") == [b"a", b"b", b"bye"]


def test_a_second_signal_discards_and_counts_the_buffered_lines(cluster, produce):
    command = interrupt_in_an_outage(cluster, produce, "1h")
    command.wait_for("for the cluster")
    command.process.send_signal(signal.SIGINT)
    assert command.finish() == 130
    command.wait_for("3 of 3 records were not sent (the first is line 1)")


def test_the_timeout_after_a_signal_keeps_the_exit_code_of_the_signal(cluster, produce):
    command = interrupt_in_an_outage(cluster, produce, "500ms")
    assert command.finish() == 130
    command.wait_for("3 of 3 records were not sent")


def test_the_timeout_after_a_signal_applies_while_the_buffer_is_full(cluster, produce):
    sizes = ("-X", "buffer.memory=16384", "-X", "max.request.size=2048")
    command = produce("-p", "0", "--timeout", "100ms", *sizes, read_s=0)
    begin_outage(cluster, command)
    command.write(*[b"x" * 1_000] * 30)
    command.wait_for("the input is not read")
    command.process.terminate()
    assert command.process.wait(60) == -signal.SIGTERM
    command.wait_for("the input was not read after line")


def test_the_first_connection_times_out_although_the_pipe_is_open(cluster, produce):
    cluster.brokers[0].stop()
    command = produce("--timeout", "500ms", limits=())
    assert command.process.wait(60) == 78
    command.wait_for("--timeout 24h")


def test_a_long_timeout_lets_the_command_start_during_an_outage(cluster, produce):
    cluster.brokers[0].stop()
    command = produce("-p", "0", "--timeout", "24h", limits=())
    command.write(b"early")
    command.wait_for("no broker can be reached")
    cluster.brokers[0].start()
    assert command.finish() == 0
    assert cluster.values("t") == [b"early"]
