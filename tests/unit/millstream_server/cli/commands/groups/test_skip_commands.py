"""``group skip`` and the reset of one partition, on brokers that have to call one another."""

import json
import shlex

import grpc
import pytest
from structlog.testing import CapturingLogger

from millstream import (
    Admin,
    Consumer,
    DeadLetter,
    InvalidCommitOffsetError,
    InvalidRequestError,
    NewTopic,
    Policy,
    Producer,
    TopicPartition,
)
from millstream.testing import Cluster
from millstream.v1 import group_coordinator_service_pb2 as pb
from millstream.v1.group_coordinator_service_pb2_grpc import GroupCoordinatorServiceStub
from millstream_server.cli.main import main
from tests.waiting import wait_until

pytestmark = pytest.mark.slow


class Stuck:
    """A topic and a group with the same name."""

    def __init__(self, cluster, admin, capsys, name):
        self.servers, self.admin, self._capsys = cluster.bootstrap_servers, admin, capsys
        self.name, self.partition = name, TopicPartition(name, 0)
        admin.create_topics([NewTopic(name, 1)])

    def fill(self, count, committed=None):
        with Producer(bootstrap_servers=self.servers) as producer:
            for number in range(count):
                producer.send(self.name, b"order %d" % number)
        if committed is not None:
            self.admin.alter_group_offsets(self.name, {self.partition: committed})

    def run_words(self, words):
        self._capsys.readouterr()
        return main(words), *self._capsys.readouterr()

    def run(self, options, verb="skip"):
        line = f"group {verb} {self.name} -t {self.name}:0 {options} -b {self.servers}"
        return self.run_words(shlex.split(line))

    def apply(self, preview):
        """Run the command that a preview has printed."""
        program, *words = shlex.split(preview.splitlines()[-1])
        assert program == "millstream"
        return self.run_words(words)

    def committed(self):
        known = self.admin.list_group_offsets(self.name).get(self.partition)
        return known and known.offset

    def letters(self, count):
        place = TopicPartition(f"{self.name}.failed", 0)
        with Consumer(bootstrap_servers=self.servers, auto_offset_reset="earliest") as consumer:
            consumer.assign([place])
            records = consumer.consume(count, 30)
            assert consumer.end_offsets([place])[place] == count
        return list(map(DeadLetter, records))


@pytest.fixture(scope="module")
def cluster():
    with Cluster(brokers=2) as running:
        yield running


@pytest.fixture
def stuck(cluster, capsys, request):
    with Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:
        yield Stuck(cluster, admin, capsys, request.node.name.replace("[", "-").strip("]")[-100:])


def offsets_in(table):
    return [int(line.split()[0]) for line in table.splitlines()[1:]]


@pytest.mark.parametrize("committed", [None, 2])
def test_the_printed_command_skips_the_previewed_records_once(stuck, committed, monkeypatch):
    stuck.fill(9, committed)
    passed = list(range(committed or 0, 5))
    code, table, notes = stuck.run("--offset 4 --dead-letters")
    assert (code, offsets_in(table), stuck.committed()) == (0, passed, committed)
    assert "order 4" in table
    assert f"would pass over {len(passed)} records, and continue at offset 5" in notes
    assert ("there is no group" in notes) == (committed is None)
    log = CapturingLogger()
    monkeypatch.setattr("millstream_server.runtime.rpc.audit._log", log)
    assert stuck.apply(notes)[0] == 0
    (line,) = [call.kwargs for call in log.calls]
    assert (
        line.items()
        >= {
            "action": "SkipRecord",
            "result": "done",
            "group": stuck.name,
            "offset": 4,
            "former_offset": committed,
            "copied_records": len(passed),
            "created_topics": [f"{stuck.name}.failed"],
        }.items()
    )
    code, _, again = stuck.apply(notes)
    assert (code, "already moved to offset 5" in again, stuck.committed()) == (0, True, 5)
    assert f"dead letter is {stuck.name}.failed:0@{len(passed) - 1}" in again
    shown = stuck.run_words(["record", "show", stuck.name, "-p0", "-o4", "-b", stuck.servers])[1]
    assert "An operator skipped the record" in shown
    assert [letter.source_offset for letter in stuck.letters(len(passed))] == passed


def test_a_repeated_skip_fails_if_it_asks_for_a_copy_that_was_not_made(stuck):
    stuck.fill(3, 1)
    options = "-o 1 --if-committed 1 --execute"
    assert [stuck.run(options)[0] for _ in range(2)] == [0, 0]
    code, _, error = stuck.run(f"{options} --dead-letters")
    assert (code != 0, "nothing was copied" in error, stuck.committed()) == (True, True, 2)


def test_a_mistyped_group_is_reported_and_not_created(stuck):
    stuck.fill(3, 1)
    typo = stuck.name[:-1]
    for options, fails in [
        ("", False),
        ("--if-committed 1", True),
        ("--execute", True),
        ("--if-committed 1 --execute", True),
    ]:
        line = f"group skip {typo} -t {stuck.name}:0 -o 1 {options} -b {stuck.servers}"
        code, _, error = stuck.run_words(line.split())
        assert (code != 0) == fails
        assert f"there is no group '{typo}'; did you mean '{stuck.name}'?" in error
    assert typo not in [group.group_id for group in stuck.admin.list_groups()]


def test_nothing_is_skipped_or_copied_if_the_group_has_moved_since_the_preview(stuck):
    stuck.fill(9, 2)
    _, table, notes = stuck.run("--dead-letters")
    assert offsets_in(table) == [2]
    stuck.admin.alter_group_offsets(stuck.name, {stuck.partition: 1})
    code, _, error = stuck.apply(notes)
    assert (code != 0, "has changed from 2 to 1" in error, stuck.committed()) == (True, True, 1)
    assert f"{stuck.name}.failed" not in [topic.name for topic in stuck.admin.list_topics()]


def test_a_dead_letter_keeps_every_byte_and_has_the_headers_of_a_queue(stuck):
    headers = [("binary", b"\xff\0"), ("null", None), ("empty", b""), ("binary", b"twice")]
    with Producer(bootstrap_servers=stuck.servers) as producer:
        producer.send(stuck.name, None, b"", [("millstream-error", b"former")])
        producer.send(stuck.name, b"\x80" * 1_000, b"\xfe", headers)
    preview = stuck.admin.preview_skip(stuck.name, stuck.partition, 1)
    assert (len(preview.record.value), preview.record.value_size) == (256, 1_000)
    assert stuck.run("-o 1 --dead-letters --if-committed none --execute")[0] == 0
    earlier, skipped = stuck.letters(2)
    assert (earlier.record.key, earlier.record.value) == (b"", None)
    assert earlier.error == "passed over when offset 1 was skipped by an operator"
    assert (skipped.record.key, skipped.record.value) == (b"\xfe", b"\x80" * 1_000)
    assert list(skipped.record.headers) == [
        *headers,
        ("millstream-error", b"skipped by an operator"),
        ("millstream-attempts", b"0"),
        ("millstream-group", stuck.name.encode()),
        ("millstream-topic", stuck.name.encode()),
        ("millstream-partition", b"0"),
        ("millstream-offset", b"1"),
    ]


def test_a_long_preview_says_what_it_omits_and_all_records_are_copied(stuck):
    stuck.fill(30, 1)
    _, table, notes = stuck.run("-o 25 -n 7 --dead-letters")
    assert offsets_in(table) == [*range(1, 8), 25]
    assert "omits the records from offset 8 to 24" in notes
    assert "more than 8 records" in notes
    _, table, complete = stuck.run("-o 25 -n 0")
    assert (offsets_in(table), "list omits" in complete) == (list(range(1, 26)), False)
    assert "Copied 25 records" in stuck.apply(notes)[2]
    assert [letter.source_offset for letter in stuck.letters(25)] == list(range(1, 26))


def test_markers_and_aborted_and_deleted_offsets_are_no_records(stuck):
    stuck.fill(2, 0)
    with Producer(bootstrap_servers=stuck.servers, transactional_id=stuck.name) as producer:
        producer.begin_transaction()
        producer.send_and_wait(stuck.name, b"aborted")
        producer.abort_transaction()
        with producer.transaction():
            offset = producer.send_and_wait(stuck.name, b"committed").offset
        producer.begin_transaction()
        still_open = producer.send_and_wait(stuck.name, b"open").offset
        stuck.admin.delete_records({stuck.partition: 1})
        assert offsets_in(stuck.run(f"-o {offset}")[1]) == [1, offset]
        for wrong, problem in [
            (0, "was deleted"),
            (2, "is no record"),
            (3, "is no record"),
            (still_open, "transaction is open"),
        ]:
            with pytest.raises(InvalidRequestError, match=problem):
                stuck.admin.skip_record(stuck.name, stuck.partition, wrong, if_committed=0)
        producer.abort_transaction()
    assert stuck.committed() == 0


@pytest.mark.parametrize("former", [None, "carts"])
def test_a_chosen_dead_letter_topic_names_its_source_for_erasures(stuck, former):
    stuck.fill(2, 0)
    name, key = f"parked-{former}", "dead.letter.sources"
    if former:
        stuck.admin.create_topics([NewTopic(name, 1, configs={key: former})])
    for offset in (0, 1):
        assert stuck.run(f"-o {offset} --dead-letter-topic {name} --execute")[0] == 0
    sources = stuck.admin.describe_configs([name])[name][key].value
    assert sources == (f"{former},{stuck.name}" if former else stuck.name)


def test_a_failed_copy_skips_nothing(stuck):
    with Producer(bootstrap_servers=stuck.servers) as producer:
        producer.send(stuck.name, b"x" * 5_000)
    stuck.admin.create_topics([NewTopic("small", 1, configs={"max.message.bytes": "2000"})])
    code, _, error = stuck.run("-o 0 --dead-letter-topic small --if-committed none --execute")
    assert (code != 0, "nothing was skipped" in error, stuck.committed()) == (True, True, None)


def test_a_drop_keeps_the_dead_letters_of_a_skip(stuck):
    stuck.fill(1, 0)
    stuck.admin.apply_policies([Policy("noise", f"{stuck.name}.*", where="order", drop=True)])
    assert stuck.run("-o 0 --dead-letters --execute")[0] == 0
    assert ([letter.source_offset for letter in stuck.letters(1)], stuck.committed()) == ([0], 1)


def test_a_skip_keeps_the_committed_ranges_and_copies_none_of_their_records(stuck):
    stuck.fill(12, 1)
    done = [{"begin": begin, "end": end} for begin, end in [(2, 4), (5, 7), (9, 11)]]
    commit = pb.OffsetCommit(topic=stuck.name, offset=1, ranges=done)
    with grpc.insecure_channel(stuck.servers.split(",")[0]) as channel:
        stub = GroupCoordinatorServiceStub(channel)

        def committed():
            [found] = stub.FetchOffsets(pb.FetchOffsetsRequest(group_id=stuck.name)).offsets
            return found.offset, [(some.begin, some.end) for some in found.ranges]

        stub.CommitOffsets(pb.CommitOffsetsRequest(group_id=stuck.name, offsets=[commit]))
        _, table, notes = stuck.run("-o 4 --dead-letters")
        assert offsets_in(table) == [1, 4]
        assert "continue at offset 7" in notes
        assert "has already processed offset 3" in stuck.run("-o 3")[2]
        for _ in range(2):
            assert stuck.apply(notes)[0] == 0
            assert committed() == (7, [(9, 11)])
        assert [letter.source_offset for letter in stuck.letters(2)] == [1, 4]
        assert stuck.admin.reset_partition(stuck.name, stuck.partition, 8)
        assert committed() == (8, [])


def test_bad_arguments_are_explained(stuck):
    stuck.fill(5, 3)
    for options, problem in [
        ("--execute", "needs the record's --offset"),
        ("-o 1", f"already passed offset 1 of {stuck.name}:0"),
        ("-o 5", "the log ends"),
        ("-o 99999999999999999999", "offset must be a number"),
        ("--if-committed soon", "takes an offset or `none`"),
        ("--if-committed none", "the committed offset is 3"),
        (f"-t {stuck.name}", "takes one partition"),
        (f"-t {stuck.name}:1", "has no partition 1"),
        ("-t missing:0", "no topic"),
        (f"-o 3 --dead-letter-topic {stuck.name} --execute", "its own dead-letter topic"),
        (f"--dead-letter-topic {stuck.name}", "its own dead-letter topic"),
        ("--dead-letter-topic 'no spaces!'", "the skip would fail"),
        ("-o 3 --dead-letter-topic '' --execute", "must be a name"),
    ]:
        code, _, error = stuck.run(options)
        assert (code != 0, problem in error) == (True, True), (options, error)
    assert stuck.run("-o 3 --execute --dry-run")[0] == 0
    assert stuck.committed() == 3
    assert json.loads(stuck.run("-o 4 --execute --format json")[1])["reset"]["offset"] == 5
    assert "no uncommitted record" in stuck.run("")[2]


def test_one_partition_is_reset_while_the_group_has_a_member(stuck):
    stuck.fill(5, 4)
    with Consumer(
        stuck.name,
        bootstrap_servers=stuck.servers,
        group_id=stuck.name,
        client_id="biller",
        enable_auto_commit=False,
    ) as consumer:
        assert wait_until(lambda: consumer.poll(0.1)).offset == 4
        code, _, notes = stuck.run("--shift-by -3", "reset")
        assert (code, "The member biller" in notes, stuck.committed()) == (0, True, 4)
        assert "has changed" in stuck.run("--to-earliest --if-committed 3 --execute", "reset")[2]
        assert stuck.apply(notes)[0] == 0
        with pytest.raises(InvalidCommitOffsetError, match="was reset"):
            consumer.commit()
        assert wait_until(lambda: consumer.poll(0.1)).offset == 1
        assert stuck.admin.describe_groups([stuck.name])[0].history[-1].reason == "partition reset"
        whole_topic = f"group reset {stuck.name} -t {stuck.name} --to-latest -b {stuck.servers}"
        assert "members" in stuck.run_words([*whole_topic.split(), "--execute"])[2]
        assert "single partition" in stuck.run_words([*whole_topic.split(), "--if-committed=1"])[2]
