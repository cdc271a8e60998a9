"""``millstream search`` and ``millstream tail`` against a node, in a pipe and on a terminal."""

import io
import json
import os
import pty
import shlex
import signal
import subprocess
import sys
import termios
from concurrent.futures import ThreadPoolExecutor
from contextlib import redirect_stderr, redirect_stdout, suppress

import pytest

import millstream
from millstream import Admin, NewTopic, Producer, SearchFailure, SearchHit, SearchProgress
from millstream.testing import Cluster
from millstream_server.cli.main import main

pytestmark = pytest.mark.slow

NOON_MS = 1_769_857_200_000  # 2026-01-31 12:00 CET
LINES = 300


@pytest.fixture(scope="module")
def address():
    """Line n is written at n minutes past noon. Every hundredth line is an error."""
    with Cluster() as cluster:
        with Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:
            admin.create_topics([NewTopic(name, partitions=1) for name in ("logs.a", "logs.b")])
        with Producer(bootstrap_servers=cluster.bootstrap_servers) as producer:
            for n in range(LINES):
                service = "ab"[n % 2]
                level = "INFO" if n % 100 else "ERROR"
                line = json.dumps({"level": level, "service": service, "message": "hi", "n": n})
                producer.send(f"logs.{service}", line, timestamp_ms=NOON_MS + 60_000 * n)
        yield cluster.bootstrap_servers


@pytest.fixture
def piped(address, capfdbinary):
    """Runs a command, and returns its exit code, its stdout and its stderr."""

    def run(*words, command="search"):
        code = main([command, "-b", address, *words])
        out, err = capfdbinary.readouterr()
        return code, out, err.decode()

    return run


@pytest.fixture
def on_terminal(address, monkeypatch):
    """Runs a search, and returns its exit code and all that the terminal receives."""
    monkeypatch.setenv("TERM", "xterm")
    monkeypatch.setenv("NO_COLOR", "1")

    def read_all(descriptor):
        data = b""
        with open(descriptor, "rb", buffering=0) as file, suppress(OSError):
            while piece := file.read(65536):
                data += piece
        return data.decode().replace("\r\n", "\n")

    def run(*words):
        reading, writing = pty.openpty()
        termios.tcsetwinsize(writing, (24, 100))
        with ThreadPoolExecutor() as pool:
            received = pool.submit(read_all, reading)
            with open(writing, "w") as terminal, redirect_stdout(terminal):  # noqa: SIM117
                with redirect_stderr(terminal):
                    code = main(["search", "-b", address, *words])
        # A slow machine also draws and erases the progress bar.
        lines = received.result().split("\n")
        return code, "\n".join(line.rpartition("\r\x1b[K")[2] for line in lines)

    return run


def objects(out):
    return [json.loads(line) for line in out.splitlines()]


def numbers(out):
    return [one["value"]["n"] for one in objects(out)]


@pytest.mark.parametrize(
    ("words", "expected"),
    [
        (["logs.*"], range(LINES)),
        (["logs.a,logs.b", "level>=error", "NOT n=100"], [0, 200]),
        (["logs.*", "-n", "2"], [298, 299]),
        (["logs.*", "-n", "2", "--newest-first"], [299, 298]),
        (["logs.*", "--first", "2"], [0, 1]),
        (["logs.*", "--first", "2", "--newest-first"], [1, 0]),
        (["logs.*", "level=error", "--newest-first"], [200, 100, 0]),
        (["logs.*", "--since", "2026-01-31 12:05", "--until", "2026-01-31 11:07 UTC"], [5, 6]),
    ],
)
def test_a_pipe_gets_the_selected_hits_as_json_lines(piped, words, expected):
    code, out, err = piped(*words)
    assert (code, numbers(out), err) == (0, list(expected), "")


def test_consume_reads_a_time_without_a_zone_as_local_time(piped):
    _, out, _ = piped("logs.a", "-o", "@2026-01-31T12:04", "-n", "1", command="consume")
    assert json.loads(out)["n"] == 4


def test_a_terminal_gets_the_newest_hits_and_a_note_only_if_there_are_more(on_terminal):
    code, text = on_terminal("logs.*")
    heading, *rows, note = text.splitlines()
    assert (code, heading.strip("─ ")) == (0, "Sat 2026-01-31 CET")
    assert (len(rows), rows[0]) == (200, "13:40:00.000 ERROR a hi  n=100")
    assert "--all" in note
    assert "--all" not in on_terminal("logs.*", "n>=100")[1]
    assert len(on_terminal("logs.*", "--all")[1].splitlines()) == 1 + LINES


def test_a_terminal_gets_colors_unless_they_are_disabled(on_terminal, monkeypatch):
    assert "\x1b" not in on_terminal("logs.*", "n=0")[1]
    monkeypatch.delenv("NO_COLOR")
    assert "\x1b[1;31mERROR" in on_terminal("logs.*", "n=0")[1]
    assert "\x1b" not in on_terminal("logs.*", "n=0", "--no-color")[1]


def test_without_hits_the_exit_code_is_1_and_a_terminal_learns_the_scope(piped, on_terminal):
    assert piped("logs.*", "nothing") == (1, b"", "")
    code, text = on_terminal("logs.*", "nothing", "--since", "2026-01-31 12:00")
    assert code == 1
    assert text.startswith("No hits in logs.* since 2026-01-31 12:00:00 CET (searched ")


@pytest.mark.parametrize(
    ("words", "message"),
    [
        (["logs.*", "a", "(b"], "is not closed\n  a (b\n    ^\n"),
        (["lgos.*"], "did you mean 'logs.*'?"),
        (["level=error"], "the first argument names the topics"),
        (["logs.*", "--since", "30"], "needs a unit"),
        (["logs.*", "--since", "soon"], "'soon' is not a time"),
        (["logs.*", "--since", "1h", "--until", "2h"], "must be earlier"),
        (["logs.*", "--since", "1M"], "write m for minutes"),
        (["logs.*", "--until", "1M"], "write m for minutes"),
        (["logs.*", "--every", "1M"], "write m for minutes"),
        (["logs.*", "-f"], "use `millstream tail`"),
        (["logs.*", "timeout", "-healthz"], "write NOT healthz"),
        (["logs.*", "--sinse", "1h"], "no such option: --sinse"),
        (["logs.*", "--every", "0s"], "at least 1ms"),
        (["logs.*", "--count", "-n", "1"], "cannot be combined"),
        (["logs.*", "--format", "\x1b"], r"--format \x1b is unknown"),
        (["logs.*", "-X", "no.such.setting=1"], "no.such.setting"),
    ],
)
def test_every_error_has_the_exit_code_2(piped, words, message):
    code, out, err = piped(*words)
    assert (code, out) == (2, b"")
    assert message in err


@pytest.mark.parametrize("command", ["search", "tail", "fields", "patterns", "usage"])
@pytest.mark.parametrize("query", ["PoolTimeout", "level>=error", "pool timeout"])
def test_a_query_without_topics_gets_the_command_for_all_logs(piped, address, command, query):
    code, out, err = piped(query, "--since", "1h", command=command)
    assert (code, out) == (2, b"")
    assert err.endswith(
        f"run: millstream {command} @logs -b {address} {shlex.quote(query)} --since 1h\n"
    )
    assert "create" not in err


def test_the_advice_takes_the_word_logs_for_the_log_topics(piped, address):
    assert piped("logs", "timeout")[2].endswith(f"search @logs -b {address} timeout\n")


def test_a_misspelt_topic_still_gets_a_suggestion(piped):
    assert "did you mean 'logs.a'? the first argument" in piped("Logs.a")[2]
    assert "@logs" not in piped("lgos.*")[2]
    assert "@logs" not in piped("logs.missing")[2]
    assert "@logs" not in piped("otlp-traces")[2]


def test_the_corrected_command_has_no_secrets(piped):
    err = piped("token=abc", "-X", "token=hunter2", "-Xsasl.password=hunter2")[2]
    assert err.endswith(" token=abc -X token=... -Xsasl.password=...\n")


@pytest.mark.parametrize(
    ("words", "code", "hint"),
    [
        (["logs.*", "service:a"], 1, "Did you mean `service=a`?"),
        (["logs.*", "service:a", "--count"], 1, "Did you mean `service=a`?"),
        (["logs.*", "NOT service:a"], 0, "Did you mean `service=a`?"),
        (["logs.*", "message=hi there"], 1, """write 'message="hi there"'"""),
        (["logs.a", "logs.b", "hi"], 1, "Separate topics with commas: logs.a,logs.b"),
        (["logs.*", "servce=a"], 1, "has the field `servce`. Did you mean `service`?"),
        (["logs.*", "servce!=a"], 0, "has the field `servce`. Did you mean `service`?"),
        (["logs.*", "--count-by", "servce", "--every", "1d"], 0, "Did you mean `service`?"),
        (["logs.*", "hi OR service:a"], 0, None),
        (["logs.*", "service=c level=info"], 1, "has `service=c`. Check the spelling and"),
        (["logs.*", "service=a level=fatal"], 1, None),
        (["logs.*", "service=a boom ValueError"], 1, None),
        (["logs.*", "logs.b"], 1, None),
        (["logs.*", "service:a", "-q"], 1, None),
    ],
)
def test_search_gives_a_hint_if_it_has_no_hits_or_the_term_is_negated(piped, words, code, hint):
    result, _, err = piped(*words)
    assert result == code
    assert hint in err if hint else not err


def test_context_is_merged_clipped_to_the_log_and_marked(piped, on_terminal):
    _, out, _ = piped("logs.*", "n=0 OR n=4 OR n=299", "--context", "1")
    assert [(one["group"], one["value"]["n"], one["context"]) for one in objects(out)] == [
        (1, 0, False),
        (1, 2, True),
        (1, 4, False),
        (1, 6, True),
        (2, 297, True),
        (2, 299, False),
    ]
    assert on_terminal("logs.*", "n=1", "-C", "1")[1].splitlines()[1:] == [
        "-- logs.b:0",
        "> 12:01:00.000 INFO  b hi  n=1",
        "  12:03:00.000 INFO  b hi  n=3",
    ]


def test_context_begins_at_the_log_start_offset(address, piped):
    with Admin(bootstrap_servers=address) as admin:
        admin.create_topics([NewTopic("trimmed", partitions=1)])
        with Producer(bootstrap_servers=address) as producer:
            for n in range(5):
                producer.send("trimmed", json.dumps({"n": n}))
        admin.delete_records({millstream.TopicPartition("trimmed", 0): 2})
    assert numbers(piped("trimmed", "n=3", "-C", "9", "--newest-first")[1]) == [4, 3, 2]


def test_hits_are_printed_even_if_their_context_cannot_be_read(piped, monkeypatch):
    def fail(*arguments):
        raise millstream.LeaderNotAvailableError("no leader")

    monkeypatch.setattr(millstream.Consumer, "end_offsets", fail)
    code, out, err = piped("logs.a", "level=error", "-C", "1")
    assert (code, numbers(out)) == (2, [0, 100, 200])
    assert err == "millstream: the context in logs.a:0 could not be read: no leader\n"


def test_counts_are_json_lines_in_a_pipe_and_a_chart_on_a_terminal(piped, on_terminal):
    assert piped("logs.*", "level=error", "--count") == (0, b"3\n", "")
    assert piped("logs.*", "nothing", "--count") == (1, b"0\n", "")
    _, out, _ = piped("logs.*", "--count-by", "level", "--every", "1d")
    assert [(one["time"], one["by"]["level"], one["count"]) for one in objects(out)] == [
        ("2026-01-31T00:00:00+01:00", "INFO", 297),
        ("2026-01-31T00:00:00+01:00", "ERROR", 3),
    ]
    hours = ("--since", "2026-01-31 11:00", "--until", "2026-01-31 15:00", "--every", "1h")
    rows = on_terminal("logs.*", "level=error", *hours)[1].splitlines()
    assert [row.rstrip("█ ")[-1] for row in rows[1:]] == ["·", "1", "1", "·", "2"]


@pytest.mark.parametrize(
    ("query", "code", "offsets"), [("level=error", 0, [0, 50, 100]), ("z", 1, [])]
)
def test_parquet_is_a_whole_file_even_without_hits(piped, query, code, offsets):
    parquet = pytest.importorskip("pyarrow.parquet")
    result = piped("logs.*", query, "--format", "parquet")
    assert result[0] == code
    assert parquet.ParquetFile(io.BytesIO(result[1])).read()["offset"].to_pylist() == offsets


@pytest.fixture
def scripted(monkeypatch):
    """Replaces the SDK's search with these pages, which Ctrl-C may follow."""

    def script(*pages, interrupted=False):
        class Search:
            def pages(self):
                for ns, progress in pages:
                    hits = [SearchHit("t", 0, n, n, None, b'{"n":%d}' % n, (), 0) for n in ns]
                    yield millstream.SearchPage(hits, progress)
                if interrupted:
                    raise KeyboardInterrupt

        monkeypatch.setattr(millstream, "search", lambda *arguments, **options: Search())

    return script


NO_LEADER = SearchFailure("t", 1, "LEADER_NOT_AVAILABLE", "no leader")


def test_a_partition_that_was_not_searched_is_named_even_with_quiet(piped, scripted):
    scripted(([1], SearchProgress(failures=(NO_LEADER,))))
    code, out, err = piped("t", "-q")
    assert (code, numbers(out)) == (2, [1])
    assert err == "millstream: t:1 could not be searched completely: no leader\n"


def test_an_interrupted_search_prints_the_hits_that_it_has_found(piped, scripted):
    scripted(([2, 1], SearchProgress(reached_ms=NOON_MS)), interrupted=True)
    code, out, err = piped("t", "-n", "5")
    assert (code, numbers(out)) == (130, [1, 2])
    assert "2026-01-31 12:00:00 CET" in err


def test_tail_reports_an_outage_and_its_end_but_no_end_of_a_loss(piped, scripted):
    loss = SearchFailure("t", 2, "OFFSET_OUT_OF_RANGE", "deleted", permanent=True)
    failures = [(), (NO_LEADER,), (NO_LEADER, loss), ()]
    live = [
        ([3 + n], SearchProgress(following=True, failures=one)) for n, one in enumerate(failures)
    ]
    scripted(([2, 1], SearchProgress()), *live, interrupted=True)
    code, out, err = piped("t", command="tail")
    assert (code, numbers(out)) == (130, [1, 2, 3, 4, 5, 6])
    assert err.splitlines() == [
        "millstream: t:1 is unavailable: no leader",
        "millstream: t:2 could not be searched completely: deleted",
        "millstream: t:1 is available again",
    ]


@pytest.mark.parametrize("has_limit", [False, True])
def test_tail_reports_an_outage_at_its_start_once_and_prints_hints(piped, scripted, has_limit):
    losses = [SearchFailure("t", 1, NO_LEADER.error, "left out", permanent=True)] * has_limit
    scripted(
        ([], SearchProgress(failures=(NO_LEADER,))),
        ([], SearchProgress(following=True, failures=(NO_LEADER, *losses), hints=("Try OR.",))),
        ([], SearchProgress(following=True, failures=(NO_LEADER,), hints=("Try OR.",))),
        ([1], SearchProgress(following=True)),
        interrupted=True,
    )
    err = piped("t", *(["-n", "100"] if has_limit else ["--since", "1h"]), command="tail")[2]
    assert err.count("Hint: Try OR.\n") == 1
    assert [line for line in err.splitlines() if not line.startswith("Hint")] == [
        "millstream: t:1 is unavailable: no leader",
        *["millstream: t:1 could not be searched completely: left out"] * has_limit,
        "millstream: t:1 is available again",
    ]


def test_an_incomplete_search_does_not_claim_that_there_are_no_hits(on_terminal, scripted):
    scripted(([], SearchProgress(partitions_total=2, failures=(NO_LEADER,))))
    code, text = on_terminal("t")
    assert code == 2
    assert "No hits in the part of t that could be searched (searched 0 bytes in 1 of 2" in text


def start(address, *words, stdout=subprocess.PIPE):
    command = [sys.executable, "-m", "millstream_server.cli", *words, "-b", address]
    return subprocess.Popen(command, stdout=stdout, stderr=subprocess.PIPE)


def test_tail_prints_the_last_hits_and_follows_a_topic_that_is_created_later(address):
    with start(address, "tail", "logs.*,late.*", "-n", "2", "--since", "2026-01-01") as tail:
        try:
            assert numbers(tail.stdout.readline() + tail.stdout.readline()) == [298, 299]
            assert b"No topic matches 'late.*' yet" in tail.stderr.readline()
            with Admin(bootstrap_servers=address) as admin:
                admin.create_topics([NewTopic("late.a", partitions=1)])
            with Producer(bootstrap_servers=address) as producer:
                producer.send("late.a", '{"n": 1000}')
            assert numbers(tail.stdout.readline()) == [1000]
        finally:
            tail.send_signal(signal.SIGTERM)
        assert tail.communicate() == (b"", b"")


def test_a_closed_pipe_stops_tail_quietly(address):
    reading, writing = os.pipe()
    os.close(reading)
    with start(address, "tail", "logs.*", "nothing", stdout=writing) as tail:
        os.close(writing)
        assert (tail.stderr.read(), tail.wait()) == (b"", 0)


@pytest.mark.parametrize(("name", "message"), [("/dev/full", b"No space"), ("=error", b"quotes")])
def test_a_full_disk_or_an_unquoted_comparison_is_an_error(address, tmp_path, name, message):
    with (tmp_path / name).open("wb") as file:
        search = start(address, "search", "logs.*", "ERROR", stdout=file)
    (line,) = search.communicate()[1].splitlines()
    assert search.returncode == 2
    assert message in line


def test_daily_counts_follow_the_clock_in_summer_and_in_winter(address, piped):
    midnight_ms = 1_774_652_400_000  # 2026-03-28 00:00 CET
    with Admin(bootstrap_servers=address) as admin:
        admin.create_topics([NewTopic("hourly", partitions=1)])
    with Producer(bootstrap_servers=address) as producer:
        for hour in range(71):
            producer.send("hourly", "tick", timestamp_ms=midnight_ms + hour * 3_600_000)
    code, out, _ = piped("hourly", "--every", "1d")
    assert (code, [json.loads(line)["count"] for line in out.splitlines()]) == (0, [24, 23, 24])


def test_a_deeply_nested_line_is_found_and_printed_in_every_format(address, piped):
    line = '{"level":"error","message":"deep","x":' + '{"a":' * 20_000 + "1" + "}" * 20_001
    with Admin(bootstrap_servers=address) as admin:
        admin.create_topics([NewTopic("nested", partitions=1)])
    with Producer(bootstrap_servers=address) as producer:
        producer.send("nested", line)
    for form in ("jsonl", "text", "wide", "parquet"):
        code, out, err = piped("nested", "level=error", "--format", form)
        assert (code, b"deep" in out, err) == (0, True, "")


def store(address, topic, lines):
    """Create a topic with these (timestamp, line) pairs."""
    with Admin(bootstrap_servers=address) as admin:
        admin.create_topics([NewTopic(topic, partitions=1)])
    with Producer(bootstrap_servers=address) as producer:
        for timestamp_ms, line in lines:
            producer.send(topic, json.dumps(line), timestamp_ms=timestamp_ms)


def test_the_total_of_a_count_by_an_array_is_the_number_of_lines(address, on_terminal):
    store(address, "tagged", [(NOON_MS, {"tags": [tag, "slow"]}) for tag in ("api", "db")])
    for options in ((), ("--every", "1h")):
        *_, total, note = on_terminal("tagged", "--count-by", "tags", *options)[1].splitlines()
        assert total.split()[:2] == ["total", "2"]
        assert "several groups" in note


def test_lines_from_the_future_do_not_hide_the_newest_lines_of_tail(address):
    future = [(2 * NOON_MS + n, {"n": n}) for n in range(3)]
    store(address, "skewed", [*future, *((None, {"n": n}) for n in (10, 11, 12))])
    with start(address, "tail", "skewed,unborn.*", "-n", "2") as tail:
        try:
            assert numbers(b"".join(tail.stdout.readline() for _ in range(4))) == [1, 2, 11, 12]
            assert b"dated in the future" in tail.stderr.readline()
        finally:
            tail.send_signal(signal.SIGTERM)


def test_tail_reports_that_new_lines_have_no_level(address):
    with start(address, "tail", "plain.*", "level>=error") as tail:
        try:
            assert b"No topic matches" in tail.stderr.readline()
            store(address, "plain.a", [(None, {"n": n}) for n in range(30)])
            assert b"has a known level" in tail.stderr.readline()
        finally:
            tail.send_signal(signal.SIGTERM)


def test_a_long_hint_fits_the_terminal(on_terminal):
    _, shown = on_terminal("logs.a", f"{'x' * 80}=1")
    assert "x" * 80 in shown
    assert max(map(len, shown.splitlines())) <= 100
