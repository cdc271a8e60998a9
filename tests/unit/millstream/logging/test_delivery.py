"""``Delivery`` sends lines in runs, and singles out those that cannot be delivered."""

from millstream.logging.delivery import Delivery
from millstream.logging.line import Line
from millstream.logging.problem_reporter import ProblemReporter
from tests.fakes.broker import FakeCluster
from tests.waiting import wait_until


def test_invalid_and_oversized_lines_neither_duplicate_nor_reorder_the_others():
    lines = [Line(b"%d" % number, b"web-1" if number < 70 else b"", 1) for number in range(100)]
    lines[20] = lines[20]._replace(timestamp_ms=-5)
    lines[40] = lines[40]._replace(value=b"40" + b"x " * 2_500)
    lines[80] = lines[80]._replace(timestamp_ms=-5)
    with FakeCluster() as cluster:
        cluster.create_topic("logs")
        options = {"bootstrap_servers": cluster.bootstrap, "max_request_size": 2_000}
        delivery = Delivery("logs", options, ProblemReporter(lambda text: None))
        delivery.start()
        delivery.begin(lines)
        settled = []
        try:
            wait_until(lambda: settled.append(delivery.advance()) or not delivery.is_busy, "all")
        finally:
            delivery.close()
        numbers = [int(value.partition(b"x")[0]) for value in cluster.values("logs")]
    assert numbers == [number for number in range(100) if number not in (20, 80)]
    assert (sum(settled), delivery.rejected) == (100, 2)
