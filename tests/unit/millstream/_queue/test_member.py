"""The locks and outcomes of a queue's member, with the time as an argument."""

import random

import pytest

from millstream._queue.arguments import Default, check_arguments
from millstream._queue.job import Job, Outbox
from millstream._queue.member import NEVER, STALE_MS, QueueMember
from millstream._queue.prefetch import Prefetch
from millstream.v1 import queue_service_pb2 as pb
from tests.fakes.scripted_queue import ACCEPT, GIVE_BACK, RELEASE, RENEW, TOPIC, record

LOCK_MS = 30_000


class Worker:
    """A member, and a clock that the test sets."""

    def __init__(self, max_processing_time: float | None = None) -> None:
        arguments = check_arguments(
            TOPIC,
            "g",
            dead_letters=Default.DEAD_LETTERS,
            max_attempts=None,
            lock_duration=None,
            max_processing_time=max_processing_time,
            retry_delay=1,
            retry_delay_max=20,
        )
        self.now_ms = 0
        outbox = Outbox(lambda: self.now_ms, lambda: None)
        self.member = QueueMember(arguments, outbox, random.Random(1))

    def deliver(self, *offsets: int, attempt: int = 1, waited_ms: int = 0, took_ms: int = 0) -> int:
        request = self.member.receive_request([TOPIC], "", 10, 5_000, self.now_ms)
        response = pb.ReceiveResponse(
            lock_duration_ms=LOCK_MS, waited_ms=waited_ms, delivery_count_limit=5
        )
        response.deliveries.add(topic=TOPIC, delivery_count=attempt, records=map(record, offsets))
        sent_ms = self.now_ms
        self.now_ms += took_ms
        self.member.received(request.lock_id, response, sent_ms, self.now_ms)
        return request.lock_id

    def start(self, offset: int, **delivery: int) -> Job:
        self.deliver(offset, **delivery)
        return self.member.take(self.now_ms)

    def call(self, now_ms: int | None = None):
        self.now_ms = self.now_ms if now_ms is None else now_ms
        self.member.tick(self.now_ms)
        return self.member.next_call(self.now_ms)

    def confirm(self, call, **result: list[int]) -> list[tuple[int, list[int]]]:
        results = [pb.AcknowledgementResult(**result) for _ in call.request.acknowledgements]
        self.member.confirm(call, pb.AcknowledgeResponse(results=results, lock_duration_ms=LOCK_MS))
        return contents(call)


def contents(call) -> list[tuple[int, list[int]]]:
    return [(one.type, list(one.offsets)) for one in call.request.acknowledgements]


def test_outcomes_with_the_same_lock_share_an_acknowledgement():
    worker = Worker()
    lock_id = worker.deliver(0, 1, 2, 3)
    jobs = [worker.member.take(0) for _ in range(4)]
    jobs[0].accept()
    jobs[1].give_back()
    jobs[2].accept()
    jobs[2].reject("only the first outcome counts")
    call = worker.call()
    assert {one.lock_id for one in call.request.acknowledgements} == {lock_id}
    assert worker.confirm(call) == [(ACCEPT, [0, 2]), (GIVE_BACK, [1])]
    assert worker.call() is None
    assert worker.member.open_count == 1


def test_a_lock_is_valid_from_the_request_and_not_from_the_response():
    worker = Worker()
    job = worker.start(0, waited_ms=1_000, took_ms=4_000)
    worker.now_ms = 1_000 + LOCK_MS - 1
    assert job.is_locked
    worker.now_ms += 1
    assert not job.is_locked
    assert not job.lock_lost


def test_a_lock_is_renewed_after_a_third_and_counts_from_the_request():
    worker = Worker()
    job = worker.start(0)
    assert worker.confirm(worker.call(9_999)) == []
    call = worker.call(10_000)
    worker.now_ms = 15_000
    assert worker.confirm(call) == [(RENEW, [0])]
    worker.now_ms = 39_999
    assert job.is_locked
    worker.now_ms = 40_000
    assert not job.is_locked


def test_a_failed_call_is_repeated_with_later_outcomes():
    worker = Worker()
    first, second, _ = (worker.start(offset) for offset in range(3))
    first.accept()
    worker.member.retry(worker.call(10_000))
    second.accept()
    assert worker.confirm(worker.call()) == [(RENEW, [2]), (ACCEPT, [0]), (ACCEPT, [1])]
    assert worker.member.confirmed == worker.member.reported


def test_a_prefetched_job_whose_lock_may_have_expired_never_starts():
    worker = Worker()
    worker.deliver(0, took_ms=LOCK_MS)
    assert worker.member.take(worker.now_ms) is None
    assert contents(worker.call()) == [(GIVE_BACK, [0])]


def test_prefetched_jobs_that_do_not_start_soon_are_given_back():
    worker = Worker()
    worker.deliver(0, 1, 2)
    worker.member.take(0)
    assert worker.member.next_tick_ms() == STALE_MS
    assert worker.call(STALE_MS - 1) is None
    assert contents(worker.call(STALE_MS)) == [(GIVE_BACK, [1, 2])]


@pytest.mark.parametrize("result", ["lost_offsets", "finished_offsets"])
def test_a_lost_lock_is_reported_and_its_outcome_is_not_sent(result, caplog):
    worker = Worker()
    job = worker.start(7)
    worker.confirm(worker.call(10_000), **{result: [7]})
    assert job.lock_lost
    assert not job.is_locked
    assert "lost the lock of the job at offset 7 of jobs-0" in caplog.text
    job.accept()
    assert worker.call() is None
    assert worker.member.open_count == 0


@pytest.mark.parametrize("outcome", [Job.accept, Job.reject, Job.release])
def test_a_first_outcome_for_a_job_that_is_already_finished_is_lost(outcome, caplog):
    worker = Worker()
    job = worker.start(7)
    outcome(job)
    worker.confirm(worker.call(), finished_offsets=[7])
    assert job.lock_lost
    assert "lost the lock of the job at offset 7 of jobs-0" in caplog.text


def test_a_late_acceptance_is_lost_but_a_repeated_outcome_is_not():
    worker = Worker()
    late, accepted, released = (worker.start(offset) for offset in range(3))
    late.accept()
    worker.confirm(worker.call(), lost_offsets=[0])
    accepted.accept()
    released.release()
    worker.member.retry(worker.call())
    worker.confirm(worker.call(), finished_offsets=[1], lost_offsets=[2])
    assert [job.lock_lost for job in (late, accepted, released)] == [True, False, False]


@pytest.mark.parametrize("loss_is_reported_first", [True, False])
def test_a_running_job_that_is_delivered_again_takes_over_the_new_lock(loss_is_reported_first):
    worker = Worker()
    job = worker.start(0)
    renewal = worker.call(40_000)
    if loss_is_reported_first:
        worker.confirm(renewal, lost_offsets=[0])
    lock_id = worker.deliver(0, attempt=2)
    if not loss_is_reported_first:
        worker.confirm(renewal, lost_offsets=[0])
    assert worker.member.take(worker.now_ms) is None
    assert job.is_locked
    job.accept()
    (sent,) = worker.call().request.acknowledgements
    assert (sent.type, sent.lock_id) == (ACCEPT, lock_id)


@pytest.mark.parametrize("change", [{"timestamp_ms": 2}, {"value": b"other"}, {"key": b"other"}])
def test_a_running_job_does_not_accept_another_record_at_its_offset(change):
    worker = Worker()
    job = worker.start(0)
    response = pb.ReceiveResponse(lock_duration_ms=LOCK_MS, delivery_count_limit=5)
    delivery = response.deliveries.add(topic=TOPIC, delivery_count=1, records=[record(0)])
    for name, value in change.items():
        setattr(delivery.records[0], name, value)
    worker.member.received(2, response, 0, 0)
    job.accept()
    assert worker.call() is None
    assert job.lock_lost
    assert worker.member.take(0).is_locked


def test_the_delay_grows_to_its_limit_with_jitter():
    worker = Worker()
    for attempt in range(1, 6):
        worker.start(attempt, attempt=attempt).release()
    delays_ms = [one.delay_ms for one in worker.call().request.acknowledgements]
    for delay_ms, full_ms in zip(delays_ms, [1_000, 4_000, 16_000, 20_000, 20_000], strict=True):
        assert 0.8 * full_ms <= delay_ms <= full_ms
    assert delays_ms[3] != delays_ms[4]


def test_a_job_over_its_time_limit_fails_and_does_not_start_again_while_it_runs():
    worker = Worker(max_processing_time=2)
    worker.deliver(0)
    job = worker.member.take(100)
    assert worker.member.tick(2_099) == []
    assert worker.member.tick(2_100) == [job]
    call = worker.call(2_100)
    assert "max_processing_time (2 s)" in call.request.acknowledgements[0].error
    assert worker.confirm(call) == [(RELEASE, [0])]
    assert worker.start(0, attempt=2) is None
    assert worker.call(4_099) is None
    assert worker.confirm(worker.call(4_100)) == [(GIVE_BACK, [0])]
    assert worker.start(0, attempt=2) is None
    job.accept()
    assert worker.confirm(worker.call()) == [(GIVE_BACK, [0])]
    assert worker.start(0, attempt=2) is not None
    assert worker.call() is None


def test_a_delivery_that_waits_for_an_overdue_handler_is_logged_renewed_and_given_back(caplog):
    worker = Worker(max_processing_time=60)
    worker.start(0)
    worker.confirm(worker.call(60_000))
    assert worker.start(0, attempt=2) is None
    assert "the handler of attempt 1 is still running" in caplog.text
    assert worker.confirm(worker.call(70_000)) == [(RENEW, [0])]
    worker.member.leave()
    assert worker.confirm(worker.call()) == [(GIVE_BACK, [0])]


@pytest.mark.parametrize(("is_shutdown", "last"), [(True, GIVE_BACK), (False, RELEASE)])
def test_only_a_shutdown_gives_back_a_job_in_its_last_attempt(is_shutdown, last):
    worker = Worker()
    worker.start(0, attempt=4)
    worker.start(1, attempt=5)
    worker.member.leave(is_shutdown=is_shutdown)
    assert contents(worker.call()) == [(RELEASE, [0]), (last, [1])]


def test_a_member_without_calls_sends_heartbeats_until_it_leaves():
    worker = Worker()
    assert worker.member.next_tick_ms() == NEVER
    worker.member.use_settings([pb.QueueSetting(name="share.session.timeout.ms", value="3000")])
    worker.start(0)
    assert worker.call(999) is None
    assert worker.confirm(worker.call(1_000)) == []
    worker.deliver(1)
    worker.member.leave()
    call = worker.call()
    assert call.request.leave
    assert worker.confirm(call) == [(GIVE_BACK, [1]), (RELEASE, [0])]
    assert worker.call(1_000_000) is None


def test_a_member_leaves_only_with_its_last_outcomes():
    worker = Worker()
    for offset in range(600):
        worker.start(offset).reject()
    worker.member.leave()
    first = worker.call()
    assert not first.request.leave
    count = len(worker.confirm(first))
    last = worker.call()
    assert last.request.leave
    assert count + len(contents(last)) == 600


@pytest.mark.parametrize(
    ("jobs", "busy_ms", "held", "wanted"),
    [
        pytest.param(0, 0, 0, 4, id="at the start, the free slots"),
        pytest.param(100, 6_000, 3, 1, id="slow jobs, the free slots"),
        pytest.param(100, 6_000, 4, 0, id="slow jobs, no free slot"),
        pytest.param(100, 999, 4, 14, id="jobs of 10 ms"),
        pytest.param(1, 0, 0, 6, id="one quick job proves little"),
        pytest.param(3_000, 3, 1_004, 1_000, id="empty jobs, while half of them wait"),
        pytest.param(3_000, 3, 1_500, 0, id="empty jobs, while most of them wait"),
    ],
)
def test_the_prefetch_follows_the_speed_of_the_handlers(jobs, busy_ms, held, wanted):
    prefetch = Prefetch(concurrency=4)
    prefetch.add(jobs, busy_ms)
    assert prefetch.wanted(held) == wanted


def test_large_jobs_are_prefetched_only_up_to_a_size():
    prefetch = Prefetch(concurrency=1)
    prefetch.add(3_000, 3)
    assert prefetch.wanted(held=40, job_bytes=100) > 0
    assert prefetch.wanted(held=40, job_bytes=1024 * 1024) == 0


def test_the_prefetch_ends_when_fast_jobs_become_slow():
    prefetch = Prefetch(concurrency=1)
    prefetch.add(3_000, 3)
    for _ in range(50):
        prefetch.add(1, 250)
    assert prefetch.wanted(1) == 0
