"""The anomalies that only transactions can cause. Pure.

The sends of a transaction have its outcome, so the rules for single records already find a read of
an aborted record (G1a) and a missing committed record (lost-write, unseen).

A transaction *took effect* if its commit succeeded or one of its records was read. An indeterminate
commit may go either way, but only as a whole.
"""

from collections import defaultdict
from collections.abc import Callable, Hashable, Iterator, Mapping, Sequence

from tests.checker.history import History, Key, Outcome, Send, Transaction
from tests.checker.versions import Anomaly, Versions


def judge_transactions(
    history: History,
    versions: Mapping[Key, Versions],
    *,
    read_all: bool,
    excused: Callable[[Send], bool],
) -> Iterator[Anomaly]:
    """Yield the anomalies. ``read_all`` is true if every partition was finally read to its end.
    ``excused`` is true for a send that its durability allowed to be lost."""
    effective = [
        one
        for one in history.transactions
        if one.outcome is Outcome.OK
        or any(send.value in versions[send.key].read for send in one.sends)
    ]
    yield from _early_reads(history)
    yield from _fenced_commits(history, effective)
    yield from _hanging(history)
    if read_all:
        yield from _fractured(effective, versions, excused)
        yield from _processing(history, effective, versions)


def _early_reads(history: History) -> Iterator[Anomaly]:
    """No record may be read before its producer has asked for the commit."""
    commit_lines = {
        (send.key, send.value): one.commit_line
        for one in history.transactions
        if one.commit_line is not None
        for send in one.sends
    }
    for poll in history.all_polls():
        for key, reads in poll.reads.items():
            for _, value in reads:
                if poll.line < commit_lines.get((key, value), 0):
                    text = f"{poll.process} read {value!r} before its commit began"
                    yield Anomaly("uncommitted-read", key, text, value)


def _fenced_commits(history: History, effective: Sequence[Transaction]) -> Iterator[Anomaly]:
    """A producer cannot commit after a later one with its transactional id has initialized."""
    by_id = defaultdict(list)
    for init in history.inits.values():
        by_id[init.transactional_id].append(init)
    fenced_lines = {
        own.process: min((other.line for other in inits if other.begun_line > own.line), default=0)
        for inits in by_id.values()
        for own in inits
    }
    for one in effective:
        if 0 < fenced_lines.get(one.process, 0) < (one.commit_line or 0):
            yield Anomaly("fenced-commit", None, f"{one} committed after its producer was fenced")


def _hanging(history: History) -> Iterator[Anomaly]:
    """When all producers have stopped, the last stable offset must reach the high watermark."""
    for key, (stable_offset, high_watermark) in history.final_ends.items():
        if stable_offset < high_watermark:
            text = f"the last stable offset stayed at {stable_offset}, below {high_watermark}"
            yield Anomaly("hanging-transaction", key, text)


def _fractured(
    effective: Sequence[Transaction],
    versions: Mapping[Key, Versions],
    excused: Callable[[Send], bool],
) -> Iterator[Anomaly]:
    """Either all records of a transaction are read, or none."""
    for one in effective:
        unread = [send for send in one.sends if send.value not in versions[send.key].read]
        missing = [send for send in unread if not excused(send)]
        if missing and len(unread) < len(one.sends):
            text = f"{one} was read, except for {len(missing)} of its {len(one.sends)} records"
            yield Anomaly("fractured-transaction", missing[0].key, text, missing[0].value)


def _processing(
    history: History, effective: Sequence[Transaction], versions: Mapping[Key, Versions]
) -> Iterator[Anomaly]:
    """Offsets commit together with the output: each input record below a group's final offset was
    consumed by exactly one transaction that took effect, and no other input record was."""
    consumers: dict[tuple[Hashable, Key, int], list[Transaction]] = defaultdict(list)
    for one in effective:
        for key, reads in one.reads.items():
            for offset, _ in reads:
                consumers[history.groups.get(one.process), key, offset].append(one)
    for (group, key), committed in history.final_offsets.items():
        for offset in sorted(set(versions[key].read.values())):
            found = consumers.get((group, key, offset), [])
            if len(found) > 1:
                text = f"offset {offset} was processed by {' and '.join(map(str, found))}"
                yield Anomaly("processed-twice", key, text)
            elif found and offset >= committed:
                text = f"{found[0]} processed offset {offset}, but {group} is at {committed}"
                yield Anomaly("output-without-offset", key, text)
            elif not found and offset < committed:
                text = f"{group} is at {committed}, but offset {offset} has no output"
                yield Anomaly("offset-without-output", key, text)
