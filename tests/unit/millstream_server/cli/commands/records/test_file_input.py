"""``produce`` and ``group reset --from-file`` read their files completely, or say why not."""

import base64
import gzip
import json

import pytest

from millstream.testing import Cluster
from millstream_server.cli.main import main

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module")
def cluster():
    with Cluster() as started:
        yield started


@pytest.fixture
def run(cluster, capsys, tmp_path):
    """Runs a command. If text is given, a file with that text is the last argument."""

    def run(*words, text=None):
        if text is not None:
            (tmp_path / "input").write_bytes(text.encode() if isinstance(text, str) else text)
            words += (str(tmp_path / "input"),)
        code = main([*words, "-b", cluster.bootstrap_servers])
        return code, *capsys.readouterr()

    return run


def lines(*values):
    return "".join(json.dumps({"value": value}) + "\n" for value in values)


def stored(run, topic):
    return run("consume", topic, "-o", "start", "-e")[1].split()


def test_blank_lines_and_negative_timestamps_do_not_stop_an_import(run):
    text = f'\n{lines("a")}\r\n{{"value": "b", "timestampMs": -1}}\n{lines("c")} \n'
    code, _, err = run("produce", "blank", "-J", "-f", text=text)
    assert (code, stored(run, "blank")) == (0, ["a", "b", "c"])
    assert "negative timestamp" in err


def test_an_invalid_line_fails_the_command_and_the_other_lines_are_sent(run):
    code, _, err = run("produce", "invalid", "-J", "-f", text=f"{lines('a')}{{}}\n{lines('b')}")
    assert (code, stored(run, "invalid")) == (1, ["a", "b"])
    assert '1 of 3 records were not sent (line 2): it has no field "value"' in err


def test_input_of_another_format_sends_nothing(run):
    run("topic", "create", "other")
    code, _, err = run("produce", "other", "-J", "-f", text='{"message": "paid"}\n' + lines("a"))
    assert (code, stored(run, "other")) == (1, [])
    assert "nothing was sent" in err


def test_a_saved_record_may_be_as_large_as_its_topic_allows(run):
    run("topic", "create", "large", "-c", "max.message.bytes=3000000")
    values = ["a", "b" * 2_000_000, "c" * 4_000_000, "d"]
    code, _, err = run("produce", "large", "-J", "-f", text=lines(*values))
    assert code != 0
    assert "1 of 4 records were not sent (line 3)" in err
    assert [len(value) for value in stored(run, "large")] == [1, 2_000_000, 1]


def test_a_line_above_a_small_topic_limit_fails_alone(run):
    run("topic", "create", "small", "-c", "max.message.bytes=1024")
    code, _, err = run("produce", "small", "-f", text=f"a\nb\n{'c' * 2_000}\nd\n")
    assert code != 0
    assert "1 of 4 records were not sent (line 3)" in err
    assert stored(run, "small") == ["a", "b", "d"]


def test_a_partition_that_the_topic_lacks_is_named(run):
    text = f'{lines("a")}{{"value": "b", "partition": 3}}\n{lines("c")}'
    code, _, err = run("produce", "narrow", "--timeout", "2s", "-J", "-f", text=text)
    assert (code != 0, stored(run, "narrow")) == (True, ["a", "c"])
    assert "1 of 3 records were not sent (line 2): narrow has partitions 0 to 0, not 3" in err


@pytest.mark.parametrize("form", ["table", "wide", "json", "jsonl", "yaml"])
def test_offsets_are_read_from_every_output_format(run, form):
    run("topic", "create", form, "-p", "2")
    run("produce", form, "-p", "1", "-f", text="a\nb\nc\n")
    plan = run(
        "group", "reset", form, "-t", form, "--to-offset", "2", "--execute", "--format", form
    )
    for saved in (plan[1], run("group", "describe", form, "--format", form)[1]):
        _, out, _ = run("group", "reset", "copy", "--format", "json", "--from-file", text=saved)
        assert [(row["partition"], row["offset"]) for row in json.loads(out)] == [(0, 0), (1, 2)]


@pytest.mark.parametrize(
    ("line", "cause"), [("knwon,0,0", "knwon"), ("known,7,0", "known has no partition 7")]
)
def test_an_unknown_topic_or_partition_in_an_offsets_file_is_named(run, line, cause):
    run("topic", "create", "known", "--if-not-exists")
    code, _, err = run("group", "reset", "g", "--from-file", text=f"known,0,0\n{line}\n")
    assert (code != 0, cause in err, "try again" in err) == (True, True, False)


def test_a_failed_reset_names_everything_that_is_missing_and_changes_nothing(run):
    run("topic", "create", "known", "--if-not-exists")
    text = "known,0,0\nfirst-gone,0,0\nknown,7,0\nsecond-gone,0,0\n"
    code, _, err = run("group", "reset", "untouched", "--execute", "--from-file", text=text)
    assert code != 0
    for part in ("first-gone", "second-gone", "has no partition 7", "nothing was changed"):
        assert part in " ".join(err.lower().split())
    assert "untouched" not in run("group", "list")[1]


@pytest.mark.parametrize(
    "fields",
    [
        {"headers": [{"name": "\udce9", "value": "x"}]},
        {"key": "\udce9"},
        {"partition": 1 << 40},
    ],
)
def test_a_value_that_cannot_be_sent_fails_only_its_line(run, fields):
    topic = f"unsendable-{next(iter(fields))}"
    text = lines("a") + json.dumps({"value": "x", **fields}) + "\n" + lines("b")
    code, _, err = run("produce", topic, "-J", "--timeout", "1", "-f", text=text)
    assert (code != 0, stored(run, topic)) == (True, ["a", "b"])
    assert "1 of 3 records were not sent (line 2)" in err


def test_unusual_records_survive_an_export_and_an_import(run):
    saved = [
        {"key": "", "value": "", "timestampMs": 0},
        {"key": "k", "value": None, "headers": [{"name": "", "value": None}], "timestampMs": 5},
        {"key": None, "value": "a\u2028b\r\x00", "timestampMs": 10**14},
    ]
    text = "".join(json.dumps(record) + "\n" for record in saved)
    for topic in ("unusual", "unusual-restored"):
        assert run("produce", topic, "-J", "-p", "0", "-f", text=text)[0] == 0
        text = run("consume", topic, "-o", "start", "-e", "--format", "jsonl")[1]
    found = [json.loads(line) for line in text.rstrip("\n").split("\n")]
    for record, wanted in zip(found, saved, strict=True):
        assert {name: record[name] for name in wanted} == wanted


def records(run, topic):
    text = run("consume", topic, "-o", "start", "-e", "--format", "jsonl")[1]
    return [json.loads(line) for line in text.split("\n")[:-1]]


def stored_bytes(run, topic):
    return b"\n".join(
        record["value"].encode() if "value" in record else base64.b64decode(record["valueBase64"])
        for record in records(run, topic)
    )


def test_a_compressed_file_is_split_into_records_only_with_raw(run):
    data = gzip.compress(b"first\nsecond\n", compresslevel=0, mtime=0)
    code, _, err = run("produce", "packed", "-f", text=data)
    assert (code, "compressed with gzip" in err, "millstream ship" in err) == (1, True, True)
    assert run("produce", "packed", "--raw", "-f", text=data)[0] == 0
    assert stored_bytes(run, "packed") == data


@pytest.mark.parametrize(
    ("topic", "data", "advice"),
    [
        ("blob", gzip.compress(b"a", compresslevel=0, mtime=0), "compressed with gzip"),
        ("latin", b"tea\n" * 500 + b"caf\xe9\nth\xe9", "line 501 is not UTF-8"),
        ("wide-text", "failed".encode("utf-16-le"), "line 1 is not UTF-8"),
        ("timed-json", b'{"time": "2026-01-05T08:00:00Z"}', "line 1 has its own time"),
        (
            "timed-text",
            b"hello" + b"\n2026-01-05 08:00:00,1 INFO up" * 2,
            "line 2 has its own time",
        ),
        ("ordinary", "café\n1767600000".encode(), ""),
    ],
    ids=lambda value: "" if isinstance(value, bytes) else None,
)
def test_input_for_ship_is_named_once_and_sent_unchanged(run, topic, data, advice):
    code, _, err = run("produce", topic, "-f", text=data)
    assert (code, advice in err, err.count("millstream ship")) == (0, True, bool(advice))
    assert stored_bytes(run, topic) == data


def test_lines_that_are_spread_over_partitions_sort_in_the_order_of_the_input(run):
    run("topic", "create", "spread", "-p", "6")
    values = [f"{number:080}" for number in range(8000)]
    run("produce", "spread", "-X", "batch.size=16384", "-f", text="\n".join(values))
    hits = [json.loads(line) for line in run("search", "spread")[1].splitlines()]
    assert [hit["value"] for hit in hits] == values
    assert len({hit["partition"] for hit in hits}) > 1


def test_saved_hits_are_loaded_with_their_bytes_and_times(run):
    run("produce", "incident", "-H", "host=a", "-f", text='{"n": 1.10,  "n":"\\u00e9"}\ntext\n')
    code, _, err = run("produce", "loaded", "-J", "-f", text=run("search", "incident")[1])
    assert (code, err) == (0, "sent 2 records to loaded\n")
    assert records(run, "loaded") == [
        {**hit, "topic": "loaded"} for hit in records(run, "incident")
    ]
