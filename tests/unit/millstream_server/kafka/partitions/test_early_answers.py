"""How often a connection's fetches stop waiting for the request behind them."""

from millstream_server.kafka.partitions.early_answers import EarlyAnswers


def delays(allowance, now_s, count):
    found = []
    for _ in range(count):
        found.append(allowance.take(now_s, now_s + 60))
        now_s += found[-1]
    return found


def test_after_a_burst_there_are_two_early_answers_a_second_until_the_client_pauses():
    allowance = EarlyAnswers()
    assert delays(allowance, 0, 7) == [0, 0, 0, 0, 0.5, 0.5, 0.5]
    assert delays(allowance, 100, 5) == [0, 0, 0, 0, 0.5]


def test_a_fetch_that_reaches_its_deadline_first_takes_nothing():
    allowance = EarlyAnswers()
    delays(allowance, 0, 4)
    assert {allowance.take(0, 0.1) for _ in range(100)} == {None}
    assert allowance.take(0, 60) == 0.5
