"""Programs that reconfigure logging, start workers or are killed deliver every line."""

import json
import signal
import subprocess
import sys
import textwrap
import uuid

import pytest

from millstream import Consumer, Producer
from millstream.testing import Cluster

pytestmark = pytest.mark.slow

_START = """
import atexit, logging, logging.config, multiprocessing, os, signal, sys, threading, time
from millstream.logging import MillstreamHandler
topic, address, spool, method = sys.argv[1:]
handler = MillstreamHandler(topic, bootstrap_servers=address, spool=spool or None, flush_timeout=30)
logging.basicConfig(level=logging.INFO, handlers=[handler])
context = multiprocessing.get_context(method)
"""


class Program:
    """Runs code after the usual setup of logging, and reads its topic."""

    def __init__(self, cluster, folder):
        self._address = cluster.bootstrap_servers
        self._folder = folder
        self._topic = f"logs-{uuid.uuid4().hex}"

    def start(self, code, *, spool=False, method="fork", before=""):
        path = self._folder / "program.py"
        path.write_text(before + _START + textwrap.dedent(code))
        arguments = [self._topic, self._address, self._folder / "spool" if spool else "", method]
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "stderr": subprocess.PIPE}
        return subprocess.Popen([sys.executable, path, *arguments], text=True, **pipes)

    def run(self, code, **options):
        with self.start(code, **options) as process:
            try:
                output, errors = process.communicate(timeout=120)
            finally:
                process.kill()
        assert process.returncode == 0, errors
        assert "Traceback" not in errors
        return subprocess.CompletedProcess(process.args, 0, output, errors)

    def messages(self):
        return [line["message"] for line in self.lines()]

    def lines(self):
        with Producer(bootstrap_servers=self._address) as producer:
            producer.send_and_wait(self._topic, b"end")
        options = {"bootstrap_servers": self._address, "auto_offset_reset": "earliest"}
        with Consumer(self._topic, **options) as consumer:
            values = iter(lambda: consumer.poll(30).value, b"end")
            return [json.loads(value) for value in values]


@pytest.fixture(scope="module")
def cluster():
    with Cluster(config={"num.partitions": 1}) as running:
        yield running


@pytest.fixture
def program(cluster, tmp_path):
    return Program(cluster, tmp_path)


@pytest.mark.parametrize("spool", [False, True])
def test_the_handler_keeps_working_after_logging_is_reconfigured_or_shut_down(program, spool):
    code = r"""
        import io
        logging.root.setLevel(logging.DEBUG)  # the SDK's libraries now log on its threads
        logging.info("0")
        logging.config.dictConfig({"version": 1})
        logging.info("1")
        ini = "[loggers]\nkeys=root\n[handlers]\nkeys=\n[formatters]\nkeys=\n"
        logging.config.fileConfig(io.StringIO(ini + "[logger_root]\nhandlers=\n"))
        logging.root.addHandler(handler)
        logging.info("2")
        logging.basicConfig(handlers=[handler], force=True)
        logging.info("3")
        logging.shutdown()
        logging.info("4")
    """
    program.run(code, spool=spool)
    assert program.messages() == list("01234")


def test_a_line_that_is_logged_after_logging_has_shut_down_at_exit_is_delivered(program):
    before = "import atexit\natexit.register(lambda: logging.info('last'))"
    program.run("logging.info('first')", before=before)
    assert program.messages() == ["first", "last"]


@pytest.mark.sampled
@pytest.mark.parametrize("spool", [False, True])
def test_a_line_from_a_destructor_at_exit_is_sent_by_the_next_process(program, spool):
    code = """
        class Session:
            def __del__(self):
                logging.info("unclosed")
                handler.flush()
                handler.close()

        session = Session()
        logging.info("first")
    """
    errors = program.run(code, spool=spool).stderr
    assert ('"message": "unclosed"' in errors) is not spool
    program.run("", spool=spool)
    assert program.messages() == ["first", "unclosed"]


@pytest.mark.sampled
@pytest.mark.parametrize("spool", [False, True])
def test_an_outage_delays_the_exit_once_and_not_for_every_late_line(tmp_path, spool):
    before = "import atexit\natexit.register(lambda: [logging.info(n) for n in range(1, 500)])"
    code = """
        handler = MillstreamHandler(
            topic, bootstrap_servers=address, spool=spool or None, flush_timeout=0.5
        )
        logging.basicConfig(handlers=[handler], force=True)
        logging.info(0)
    """
    with Cluster(config={"num.partitions": 1}) as cluster:
        program = Program(cluster, tmp_path)
        cluster.kill(1)
        errors = program.run(code, before=before, spool=spool).stderr
        assert errors.count("because the process is exiting") == (0 if spool else 499)
        cluster.restart(1)
        program.run("", spool=spool)
        assert program.messages() == [str(number) for number in range(500)]


def test_a_failed_task_that_is_collected_on_the_handlers_thread_is_logged(program):
    code = """
        import asyncio, gc

        def collect(value):  # runs on the handler's thread
            gc.collect()
            return value

        async def fail():
            task = asyncio.current_task()  # a cycle through the traceback
            raise LookupError

        async def main():
            asyncio.create_task(fail())
            await asyncio.sleep(0)

        gc.disable()
        asyncio.run(main())
        options = {"bootstrap_servers": address, "flush_timeout": 30, "value_serializer": collect}
        logging.basicConfig(handlers=[MillstreamHandler(topic, **options)], force=True)
        logging.info("first")
    """
    program.run(code)
    first_lines = [message.splitlines()[0] for message in program.messages()]
    assert first_lines == ["first", "Task exception was never retrieved"]


_GEVENT = "from gevent import monkey\nmonkey.patch_all()"


def test_a_daemon_worker_that_logs_is_not_blocked_under_gevent(program):
    pytest.importorskip("gevent")
    code = """
        worker = context.Process(target=logging.info, args=("worker",), daemon=True)
        worker.start()
        worker.join(60)
        worker.kill()
    """
    program.run(code, before=_GEVENT)
    assert program.messages() == ["worker"]


@pytest.mark.parametrize("spool", [False, True])
def test_a_forked_child_leaves_the_parents_lines_to_the_parent_under_gevent(program, spool):
    pytest.importorskip("gevent")
    code = """
        logging.info("delivered")
        handler.flush()
        logging.info("waiting")
        if os.fork() == 0:
            logging.info("child")
            time.sleep(0.5)  # the threads that survived the fork can run now
            handler.flush()
            os._exit(0)
        os.wait()
        logging.info("parent")
    """
    program.run(code, before=_GEVENT, spool=spool)
    assert sorted(program.messages()) == ["child", "delivered", "parent", "waiting"]


@pytest.mark.sampled
@pytest.mark.parametrize("method", ["fork", "forkserver", "spawn"])
def test_workers_deliver_their_lines_however_they_end(program, method):
    code = """
        from concurrent.futures import ProcessPoolExecutor

        def log_from_a_thread_that_outlives_the_worker():
            def late():
                threading.main_thread().join()
                logging.info("late thread")
            threading.Thread(target=late).start()
            logging.info("process")

        if __name__ == "__main__":
            logging.info("parent")
            worker = context.Process(target=log_from_a_thread_that_outlives_the_worker)
            worker.start()
            with ProcessPoolExecutor(1, context) as executor:
                executor.submit(logging.info, "executor").result()
            with context.Pool(2) as pool:  # terminates its workers
                pool.map(logging.info, ["pool"] * 20)
            worker.join()
    """
    program.run(code, method=method)
    expected = ["executor", "late thread", "parent", *["pool"] * 20, "process"]
    assert sorted(program.messages()) == expected


def test_terminate_still_ends_a_worker_and_the_workers_own_signal_handler_stays(program):
    code = """
        import hashlib, re

        def work(prepare, block, ready):
            prepare()
            logging.info("working")
            ready.send(None)
            block()

        def handle_sigterm():
            signal.signal(signal.SIGTERM, lambda *_: sys.exit(7))

        for prepare, block in [
            (int, lambda: time.sleep(600)),
            (int, lambda: re.match("(a+)+b", "a" * 100)),  # holds the GIL
            (int, lambda: hashlib.pbkdf2_hmac("sha512", b"", b"", 2**31 - 1)),  # ignores signals
            (handle_sigterm, lambda: [time.sleep(0.1) for _ in range(6000)]),
        ]:
            here, there = context.Pipe()
            worker = context.Process(target=work, args=(prepare, block, there), daemon=True)
            worker.start()
            here.recv()
            time.sleep(0.1)
            worker.terminate()
            worker.join(60)
            print(worker.exitcode)
            worker.kill()
    """
    sleeping, matching, hashing, handling = map(int, program.run(code).stdout.split())
    assert {sleeping, matching, hashing} <= {-signal.SIGTERM, -signal.SIGKILL}
    assert handling == 7
    assert program.messages() == ["working"] * 4


_UVICORN = """
import asyncio, signal, sys, types

class Server:  # treats SIGTERM as uvicorn.Server does
    async def serve(self, start, stop):
        previous = signal.signal(signal.SIGTERM, lambda *_: None)
        start()
        await self.shutdown(stop=stop)
        signal.signal(signal.SIGTERM, previous)
        signal.raise_signal(signal.SIGTERM)

    async def shutdown(self, stop):
        stop()

def import_uvicorn():
    sys.modules["uvicorn.server"] = types.SimpleNamespace(Server=Server)

def stop():
    for number in range(20):
        logging.info("%d", number)
"""


@pytest.mark.parametrize(
    ("before", "start", "first"),
    [
        ("import_uvicorn()", "int", []),
        ("", "lambda: (import_uvicorn(), logging.info('start'))", ["start"]),
        ("", "lambda: (import_uvicorn(), logging.config.dictConfig({'version': 1}))", []),
    ],
)
def test_lines_of_uvicorns_shutdown_arrive_before_sigterm_kills_it(program, before, start, first):
    code = f"asyncio.run(Server().serve({start}, stop))"
    with program.start(code, before=_UVICORN + before) as process:
        assert process.communicate(timeout=120) == ("", "")
    assert process.returncode == -signal.SIGTERM
    assert program.messages() == [*first, *map(str, range(20))]


def test_lines_of_the_lifespans_end_arrive_with_the_real_uvicorn(program):
    pytest.importorskip("uvicorn")
    code = """
        import uvicorn

        async def app(scope, receive, send):
            await receive()
            await send({"type": "lifespan.startup.complete"})
            signal.raise_signal(signal.SIGTERM)
            await receive()
            logging.info("stopping")
            await send({"type": "lifespan.shutdown.complete"})

        uvicorn.run(app, host="127.0.0.1", port=0, lifespan="on")
    """
    with program.start(code) as process:
        process.communicate(timeout=120)
    assert process.returncode == -signal.SIGTERM
    assert program.messages() == ["stopping"]


def test_a_program_that_outlives_uvicorn_keeps_its_signal_handler_and_its_logging(program):
    code = """
        signal.signal(signal.SIGTERM, lambda *_: logging.info("signal"))
        asyncio.run(Server().serve(int, stop))
    """
    program.run(code, before=_UVICORN + "import_uvicorn()")
    assert program.messages() == [*map(str, range(20)), "signal"]


def test_the_handlers_threads_import_nothing_that_a_fork_could_interrupt(program):
    code = """
        address = address.replace("127.0.0.1", "localhost")
        options = {"bootstrap_servers": address, "flush_timeout": 30}
        logging.basicConfig(force=True, handlers=[
            MillstreamHandler(topic, **options, compression_type=name)
            for name in ("none", "gzip", "snappy", "lz4", "zstd")
        ])
        before = set(sys.modules)
        logging.info("first" * 100)
        logging.shutdown()
        print(*set(sys.modules) - before)
    """
    assert program.run(code).stdout.split() == []
    assert len(program.messages()) == 5


def test_the_parent_delivers_what_a_child_left_in_the_spool_before_os_exit(program):
    code = """
        if os.fork() == 0:
            logging.info("child")
            os._exit(0)
        os.wait()
    """
    program.run(textwrap.dedent(code), spool=True)
    assert set(program.messages()) == {"child"}


def test_threads_and_signal_handlers_lose_no_line_even_while_the_handler_closes(program):
    code = """
        def count(name):
            for number in range(1000):
                logging.info("%s %d", name, number)

        signals = []
        def on_signal(*_):
            signals.append(None)
            logging.info("signal")

        signal.signal(signal.SIGALRM, on_signal)
        signal.setitimer(signal.ITIMER_REAL, 0.005, 0.005)
        thread = threading.Thread(target=count, args=("thread",))
        thread.start()
        count("main")
        thread.join()
        signal.setitimer(signal.ITIMER_REAL, 0)
        thread = threading.Thread(target=count, args=("closing",))
        thread.start()
        while thread.is_alive():
            handler.close()
        print(len(signals))
    """
    signals = int(program.run(code, spool=True).stdout)
    messages = program.messages()
    assert messages.count("signal") == signals
    main, thread, closing = (
        [int(text.split()[1]) for text in messages if text.startswith(name)]
        for name in ("main", "thread", "closing")
    )
    assert main == thread == sorted(closing) == list(range(1000))


@pytest.mark.sampled
@pytest.mark.parametrize("connected", [False, True])
def test_spooled_lines_survive_kill_9(tmp_path, connected):
    code = """
        for text in sys.stdin:
            if text == "flush\\n":
                handler.flush()
            else:
                for number in range(int(text), int(text) + 500):
                    logging.info("%d", number, extra={"padding": "x" * 3000})
            print(flush=True)
    """
    with Cluster(config={"num.partitions": 1}) as cluster:
        program = Program(cluster, tmp_path)
        with program.start(code, spool=True) as process:

            def command(text):
                print(text, file=process.stdin, flush=True)
                assert process.stdout.readline() == "\n"

            try:
                if connected:
                    command(-500)
                    command("flush")
                cluster.kill(1)
                command(0)
            finally:
                process.kill()
        assert process.returncode == -signal.SIGKILL
        cluster.restart(1)
        program.run("", spool=True)
        assert not any(tmp_path.glob("spool/*"))
        assert program.messages() == [str(n) for n in range(-500 if connected else 0, 500)]


def test_a_forked_child_logs_its_own_pid_and_nothing_imports_opentelemetry(program):
    code = """
        if os.fork():
            os.wait()
        logging.info("%d", os.getpid())
        assert "opentelemetry" not in sys.modules
        assert sys.excepthook is sys.__excepthook__
    """
    program.run(code)
    child, parent = program.lines()
    assert int(child["message"]) == child["pid"] != parent["pid"] == int(parent["message"])
    assert child["service"] == parent["service"] == "program"


_UNCAUGHT = """
for _ in range(2):  # as when a program repeats dictConfig
    MillstreamHandler(topic, bootstrap_servers=address, uncaught_exceptions=True, flush_timeout=30)

def run_thread(function):
    thread = threading.Thread(target=function, name="poller")
    thread.start()
    thread.join()
"""


def test_uncaught_exceptions_are_sent_once_and_still_printed(program):
    code = "run_thread(sys.exit)\nrun_thread(lambda: 1 / 0)\n{}['order']"
    with program.start(_UNCAUGHT + code) as process:
        _, errors = process.communicate(timeout=120)
    assert process.returncode == 1
    assert errors.count("Traceback") == 2
    thread, main = program.lines()
    assert thread["level"] == "ERROR"
    assert thread["message"] == "uncaught ZeroDivisionError in thread poller"
    assert (main["level"], main["message"]) == ("CRITICAL", "uncaught KeyError")
    assert main["exception"].startswith("Traceback")
    assert main["exception"].endswith("KeyError: 'order'")


@pytest.mark.parametrize(
    ("module", "code"), [("sys", "1 / 0"), ("threading", "run_thread(lambda: 1 / 0)")]
)
def test_an_uncaught_exception_is_delivered_before_the_previous_hook_exits(program, module, code):
    hook = f"{module}.excepthook = lambda *_: os._exit(7)"
    with program.start(hook + _UNCAUGHT + code) as process:
        process.communicate(timeout=120)
    assert process.returncode == 7
    assert ["ZeroDivisionError" in line["exception"] for line in program.lines()] == [True]


def test_ctrl_c_is_not_sent_as_an_uncaught_exception(program):
    with program.start(_UNCAUGHT + "raise KeyboardInterrupt") as process:
        assert "KeyboardInterrupt" in process.communicate(timeout=120)[1]
    assert program.lines() == []


def test_the_handlers_own_reports_are_not_shipped_if_stderr_is_redirected_to_a_logger(program):
    code = """
        import types
        from millstream.logging.problem_reporter import write_to_stderr

        sys.stderr = types.SimpleNamespace(write=logging.warning, flush=int)
        write_to_stderr("cannot deliver")
        sys.stderr.write("from the application")
    """
    program.run(code)
    assert program.messages() == ["from the application"]
