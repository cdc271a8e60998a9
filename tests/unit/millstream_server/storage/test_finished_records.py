"""A log knows where its finished records end, which decides whether a transaction hides any."""

from collections import Counter
from random import Random

import pytest

from millstream_server.storage.model.unstable import UnstableTransactions
from tests.fakes.storage import Appender, make_batch
from tests.fakes.transactional_logs import marker, transactional


@pytest.mark.parametrize("seed", range(20))
def test_the_finished_records_end_at_the_last_plain_or_committed_one(seed):
    random, appender = Random(seed), Appender()
    log, sequences, numbers = appender.log, Counter(), Counter()
    open_ends, finished_end = {}, 0
    for _ in range(40):
        producer, draw = random.randint(1, 3), random.random()
        if draw < 0.1:
            appender.append(make_batch([b"plain"]))
            finished_end = log.end_offset
        elif draw < 0.7 or producer not in open_ends:
            rows = [(b"k", b"v")] * random.randint(1, 3)
            appender.append(transactional(rows, producer, sequences[producer]))
            sequences[producer] += len(rows)
            open_ends[producer] = log.end_offset
        else:
            numbers[producer] += 1
            committed, end = random.random() < 0.5, open_ends.pop(producer)
            appender.append(marker(producer, numbers[producer], committed=committed))
            finished_end = max(finished_end, end if committed else 0)
        assert log.unstable.finished_end(log.end_offset) == finished_end
        # After a restart, a finished record must never be overlooked.
        assert UnstableTransactions(log.producers).finished_end(log.end_offset) >= finished_end


def test_after_a_restart_the_records_of_an_open_transaction_do_not_count_as_finished():
    appender = Appender()
    appender.append(make_batch([b"plain"]))
    for sequence in range(3):
        appender.append(transactional([(b"k", b"v")], 1, sequence))
    log = appender.log
    assert UnstableTransactions(log.producers).finished_end(log.end_offset) == 1
