"""The rules of the transaction coordinator, on its pure state machine."""

from random import Random

import pytest
from msgspec.structs import replace

from millstream.v1 import transaction_service_pb2 as pb
from millstream_metadata.clock.timeline import Timeline
from millstream_protocol.errors import Reason, ServiceError
from millstream_server.coordinator.shards.state_machine import Moment, UnknownRecordError
from millstream_server.coordinator.transactions.config import TransactionConfig
from millstream_server.coordinator.transactions.descriptions import select
from millstream_server.coordinator.transactions.records import (
    TRANSACTION_CODEC,
    ProducerIdAndEpoch,
    TransactionPhase,
)
from millstream_server.coordinator.transactions.shard import (
    EndReason,
    ProducerIdNeededError,
    TransactionShard,
)

A, B = (b"a" * 16, 0), (b"b" * 16, 3)
TIMEOUT_MS = 1_000
CONFIG = TransactionConfig(timeout_ms_max=5_000, id_expiration_ms=100_000)


class Bench:
    """A shard with its log. ``decided`` lists the transactions whose markers are due."""

    def __init__(self, **settings):
        self.config = replace(CONFIG, **settings)
        self.shard = TransactionShard(self.config)
        self.now = Moment(0, Timeline(1_000_000))
        self.log, self.decided, self.outcomes = [], [], []
        self.last_id = 6

    def take(self, result):
        self.log += map(TRANSACTION_CODEC.encode, result.records)
        self.decided += [one for _, one in result.ending]
        self.outcomes += [result.outcome] if result.outcome else []
        return result.reply

    def with_id(self, handler):
        try:
            return self.take(handler(0))
        except ProducerIdNeededError:
            self.last_id += 1
            return self.take(handler(self.last_id))

    def init(self, current=None, name="t", timeout_ms=TIMEOUT_MS):
        return self.with_id(
            lambda unused: self.shard.init_producer(name, timeout_ms, current, unused, self.now)
        )

    def join(self, producer, *partitions, groups=(), verify=False, name="t"):
        return self.take(
            self.shard.join(name, producer, partitions, groups, self.now, verify_only=verify)
        )

    def end(self, producer, commit=True, kafka=False):
        return self.with_id(
            lambda unused: self.shard.end(
                "t", producer, unused, self.now, commit=commit, keep_epoch=kafka
            )
        )

    def complete(self):
        self.take(self.shard.complete("t", self.now))

    def wait(self, ms):
        self.now = Moment(self.now.monotonic_ms + ms, Timeline(self.now.wall_ms + ms))
        for result in self.shard.fire(self.now):
            self.take(result)

    def replayed(self):
        shard = TransactionShard(self.config)
        for key, value in self.log:
            shard.apply(TRANSACTION_CODEC.decode(key, value))
        return shard

    def fail_over(self, clock_ms=0):
        self.shard, self.decided = self.replayed(), []
        self.now = Moment(77, Timeline(self.now.wall_ms + clock_ms))
        self.take(self.shard.loaded(self.now))

    @property
    def state(self):
        return self.shard.transactions["t"]


def opened(**settings):
    bench = Bench(**settings)
    producer = bench.init()
    bench.join(producer, A)
    return bench, producer


def reason_of(call, *arguments, **options):
    with pytest.raises(ServiceError) as raised:
        call(*arguments, **options)
    return raised.value.reason


def test_a_new_id_starts_at_epoch_zero_and_each_takeover_raises_the_epoch():
    bench = Bench()
    assert [bench.init(), bench.init(), bench.init(name="u")] == [(7, 0), (7, 1), (8, 0)]


@pytest.mark.parametrize("timeout_ms", [0, 5_001])
def test_a_timeout_out_of_range_is_rejected(timeout_ms):
    assert reason_of(Bench().init, timeout_ms=timeout_ms) is Reason.INVALID_TRANSACTION_TIMEOUT


def test_a_commit_decides_for_all_partitions_and_groups_and_fences_its_epoch():
    bench, producer = opened()
    assert bench.join(producer, B, groups=["g"]) == 1
    assert bench.end(producer) == (7, 1)
    (decided,) = bench.decided
    assert (decided.partitions, decided.group_ids) == ({A, B}, {"g"})
    assert (decided.marker, decided.number, decided.is_committed) == ((7, 1), 1, True)
    assert reason_of(bench.join, producer, A) is Reason.INVALID_PRODUCER_EPOCH


@pytest.mark.parametrize("kafka", [False, True])
def test_the_next_transaction_waits_for_the_markers_and_has_the_next_number(kafka):
    bench, producer = opened()
    following = bench.end(producer, kafka=kafka)
    assert (following == producer) is kafka
    assert bench.join(following, B) is None
    bench.complete()
    assert bench.join(following, B) == 2
    assert bench.state.partitions == {B}


def test_verification_passes_only_for_the_members_of_an_open_transaction():
    bench, producer = opened()
    written = len(bench.log)
    assert bench.join(producer, A, verify=True) == 1
    invalid = Reason.INVALID_TRANSACTION_STATE
    assert reason_of(bench.join, producer, A, B, verify=True) is invalid
    assert reason_of(bench.join, producer, groups=["g"], verify=True) is invalid
    assert len(bench.log) == written
    bench.end(producer, commit=False, kafka=True)
    assert reason_of(bench.join, producer, A, verify=True) is invalid


def test_a_late_end_does_not_end_the_next_transaction():
    bench, producer = opened()
    following = bench.end(producer)
    bench.complete()
    bench.join(following, B)
    assert bench.end(producer) == following
    assert reason_of(bench.end, producer, commit=False) is Reason.INVALID_TRANSACTION_STATE
    assert bench.state.phase is TransactionPhase.ONGOING


def test_ending_an_empty_transaction_fences_a_batch_that_is_on_its_way():
    bench = Bench()
    producer = bench.init()
    assert bench.end(producer, commit=False) == (7, 1)
    assert reason_of(bench.join, producer, A) is Reason.TRANSACTION_ABORTED
    assert bench.decided == []


def test_a_kafka_client_may_repeat_its_commit_from_another_process_after_a_failover():
    bench, producer = opened()
    for step in (bench.fail_over, bench.complete, bench.fail_over):
        assert bench.end(producer, kafka=True) == producer
        step()
    assert bench.outcomes == [EndReason.COMMITTED]
    invalid = Reason.INVALID_TRANSACTION_STATE
    assert reason_of(bench.end, producer, commit=False, kafka=True) is invalid
    assert reason_of(bench.end, bench.init(), kafka=True) is invalid


def test_a_takeover_aborts_the_open_transaction_and_fences_its_producer():
    bench, zombie = opened()
    assert [bench.init(), bench.init()] == [None, None]
    assert [(one.marker, one.is_committed) for one in bench.decided] == [((7, 1), False)]
    bench.complete()
    assert bench.init() == (7, 2)
    for call in (bench.end, bench.init, lambda producer: bench.join(producer, A)):
        assert reason_of(call, zombie) is Reason.PRODUCER_FENCED


@pytest.mark.parametrize("is_open", [False, True])
def test_a_running_producer_may_repeat_its_request_for_a_new_epoch(is_open):
    bench = Bench()
    producer = bench.init()
    if is_open:
        bench.join(producer, A)
        assert bench.init(producer) is None
        bench.complete()
    following = bench.init(producer)
    bench.join(following, B)
    assert bench.init(producer) == following == (7, 1)
    assert bench.state.phase is TransactionPhase.ONGOING


@pytest.mark.parametrize("kafka", [False, True])
def test_the_timeout_counts_from_the_start_and_the_producer_can_continue(kafka):
    bench, producer = opened()
    bench.wait(TIMEOUT_MS - 1)
    bench.join(producer, B)
    assert bench.outcomes == []
    bench.wait(1)
    assert bench.outcomes == [EndReason.TIMED_OUT]
    with pytest.raises(ServiceError, match=f"at its timeout of {TIMEOUT_MS} ms") as raised:
        bench.end(producer, kafka=kafka)
    assert raised.value.reason is Reason.TRANSACTION_ABORTED
    assert bench.end(producer, commit=False, kafka=kafka) == (7, 1)
    bench.complete()
    assert bench.init(producer) == (7, 1)
    assert bench.join(ProducerIdAndEpoch(7, 1), A) == 2


@pytest.mark.parametrize(("clock_ms", "left_ms"), [(0, 600), (-(10**6), TIMEOUT_MS)])
def test_a_failover_keeps_the_timeout_even_if_the_clocks_differ(clock_ms, left_ms):
    bench, _ = opened()
    bench.wait(400)
    bench.fail_over(clock_ms)
    assert bench.shard.next_timer_ms() == bench.now.monotonic_ms + left_ms


def test_the_timeout_counts_from_the_first_partition_after_every_failover():
    bench = Bench()
    producer = bench.init()
    for partition in (A, B):
        bench.wait(200)
        bench.join(producer, partition)
        bench.wait(100)
        bench.fail_over()
    bench.wait(TIMEOUT_MS - 401)
    assert not bench.outcomes
    bench.wait(1)
    assert bench.outcomes == [EndReason.TIMED_OUT]


def test_a_transaction_that_timed_out_without_an_owner_is_aborted_at_once():
    bench, _ = opened()
    bench.fail_over(2 * TIMEOUT_MS)
    bench.wait(0)
    assert bench.outcomes == [EndReason.TIMED_OUT]


@pytest.mark.parametrize(("clock_ms", "passed_ms"), [(0, 400), (600, 1_000), (-(10**5), 0)])
def test_the_expiry_of_an_id_counts_from_its_last_change_after_a_failover(clock_ms, passed_ms):
    bench, producer = opened()
    bench.wait(100)
    bench.end(producer)
    bench.wait(100)
    bench.complete()
    bench.wait(400)
    bench.fail_over(clock_ms)
    left_ms = bench.shard.next_timer_ms() - bench.now.monotonic_ms
    assert left_ms == CONFIG.id_expiration_ms - passed_ms


def test_a_new_owner_writes_the_markers_again_however_long_that_takes():
    bench, producer = opened()
    bench.end(producer)
    (decided,) = bench.decided
    bench.fail_over()
    bench.wait(10 * CONFIG.id_expiration_ms)
    assert bench.decided == [decided] == [bench.state]


def test_an_operator_aborts_only_an_open_transaction():
    bench, producer = opened()
    for _ in range(2):
        assert bench.take(bench.shard.abort("t", bench.now)).partitions == {A}
    assert bench.outcomes == [EndReason.ABORTED_BY_OPERATOR]
    bench.complete()
    following = bench.end(producer, commit=False)
    bench.join(following, A)
    bench.end(following)
    assert reason_of(bench.shard.abort, "t", bench.now) is Reason.INVALID_TRANSACTION_STATE
    assert reason_of(bench.shard.abort, "u", bench.now) is Reason.UNKNOWN_TRANSACTIONAL_ID


@pytest.mark.parametrize("fails_over", [False, True])
def test_only_the_last_producer_can_continue_with_an_expired_id(fails_over):
    bench = Bench()
    fenced, owner = bench.init(), bench.init()
    bench.wait(CONFIG.id_expiration_ms)
    if fails_over:
        bench.fail_over()
        bench.wait(0)
    assert reason_of(bench.shard.describe, "t") is Reason.UNKNOWN_TRANSACTIONAL_ID
    assert reason_of(bench.join, fenced, A) is Reason.PRODUCER_FENCED
    assert reason_of(bench.init, fenced) is Reason.PRODUCER_FENCED
    bench.join(owner, A)
    assert bench.shard.describe("t").reply.phase is TransactionPhase.ONGOING


def test_the_oldest_of_too_many_expired_ids_is_forgotten_and_its_producer_can_start_again():
    bench = Bench(expired_ids_per_shard_max=1)
    producer = bench.init()
    bench.wait(1)
    bench.init(name="newer")
    bench.wait(CONFIG.id_expiration_ms)
    assert list(bench.shard.transactions) == list(bench.replayed().transactions) == ["newer"]
    assert reason_of(bench.join, producer, A) is Reason.INVALID_PRODUCER_ID_MAPPING
    assert [bench.init(producer), bench.init(producer)] == [(9, 0), (9, 0)]


def test_an_id_with_an_open_transaction_never_expires():
    bench, _ = opened(id_expiration_ms=10)
    bench.wait(TIMEOUT_MS - 1)
    assert bench.state.phase is TransactionPhase.ONGOING


def test_the_last_epoch_is_committed_under_the_old_id_and_followed_by_a_new_id():
    bench, producer = opened(epoch_max=1)
    assert [bench.end(producer), bench.end(producer)] == [(8, 0), (8, 0)]
    assert bench.decided[0].marker == (7, 1)


def test_a_producer_whose_last_epoch_times_out_gets_a_new_id():
    bench, producer = opened(epoch_max=1)
    bench.wait(TIMEOUT_MS)
    assert reason_of(bench.join, ProducerIdAndEpoch(7, 1), A) is Reason.PRODUCER_FENCED
    assert bench.end(producer, commit=False) == (8, 0)
    bench.fail_over()
    assert bench.decided[0].marker == (7, 1)


def test_a_full_shard_replaces_only_an_id_that_has_long_been_idle():
    bench = Bench(ids_per_shard_max=2)
    producer = bench.init()
    bench.init(name="idle")
    assert reason_of(bench.init, name="new") is Reason.THROTTLED
    bench.wait(CONFIG.timeout_ms_max)
    bench.join(producer, A)
    bench.init(name="new")
    assert list(bench.replayed().transactions) == ["t", "new"]


def test_a_long_id_takes_the_space_of_several_short_ones():
    bench, long = Bench(ids_per_shard_max=4), "x" * 600
    for name in "abc":
        bench.init(name=name)
    assert reason_of(bench.init, name=long) is Reason.THROTTLED
    bench.wait(CONFIG.timeout_ms_max)
    bench.init(name=long)
    bench.fail_over()
    assert list(bench.shard.transactions) == ["c", long]


def test_a_full_shard_rejects_a_new_id_before_a_producer_id_is_allocated():
    bench, _ = opened(ids_per_shard_max=1)
    assert reason_of(bench.init, name="new") is Reason.THROTTLED
    assert bench.last_id == 7


def test_a_transaction_that_would_not_fit_into_a_record_is_rejected():
    bench, producer = opened(record_bytes_max=1_000)
    partitions = [(b"%16d" % number, 2**31) for number in range(29)]
    bench.join(producer, *partitions[:28])
    with pytest.raises(ServiceError, match="do not fit into one record"):
        bench.join(producer, *partitions)
    bench.end(producer)
    assert max(len(key) + len(value) for key, value in bench.log) <= 1_000


def test_a_listing_filters_by_state_producer_and_duration():
    bench, _ = opened()
    bench.init(name="idle")
    bench.wait(10)

    def listed(**filters):
        found = select(pb.ListTransactionsRequest(**filters), bench.shard, bench.now).reply
        return [name for name, _ in found]

    assert listed() == ["t", "idle"]
    assert listed(states=[pb.TRANSACTION_STATE_EMPTY]) == listed(producer_ids=[8]) == ["idle"]
    assert listed(min_duration_ms=0) == listed(min_duration_ms=10) == ["t"]
    assert listed(min_duration_ms=11) == []


@pytest.mark.parametrize("record", [(b"", b""), (b"\x0a\x01t", b"\x18\x63"), (b"\xff", None)])
def test_a_record_of_another_kind_is_recognized(record):
    with pytest.raises(UnknownRecordError):
        TRANSACTION_CODEC.decode(*record)


@pytest.mark.parametrize("seed", range(30))
def test_late_requests_and_failovers_never_change_a_decision(seed):
    """Producers send any request with any identity that they have ever been given."""
    random, bench = Random(seed), Bench(epoch_max=3)
    given = [bench.init()]
    joined, decisions, answers = {}, {}, []
    for _ in range(300):
        producer, commit = random.choice(given[-3:]), random.random() < 0.6
        step, reply = random.randrange(9), None
        try:
            if step < 3:
                if number := bench.join(producer, random.choice((A, B))):
                    assert joined.setdefault(producer, number) == number
            elif step < 5:
                if (reply := bench.end(producer, commit)) and producer in joined:
                    answers.append((joined[producer], commit))
            elif step == 5:
                reply = bench.init(random.choice((None, producer)))
            elif step == 6:
                bench.wait(TIMEOUT_MS // 2)
            elif step == 7:
                bench.fail_over()
            elif bench.state.is_ending:
                bench.complete()
        except ServiceError:
            pass
        if reply is not None and reply not in given:
            assert reply.epoch < 3
            given.append(reply)
        for one in bench.decided:
            assert decisions.setdefault(one.number, one.is_committed) == one.is_committed
        assert bench.replayed().transactions == bench.shard.transactions
        bench.log = bench.log[-1:]  # compaction
    assert answers
    assert all(decisions[number] == commit for number, commit in answers)
    assert len(set(joined.values())) == len(joined)
