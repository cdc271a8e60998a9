"""Reads the state that transactions leave behind. The functions raise MillstreamError."""

from millstream import Admin, OffsetSpec, TopicPartition
from tests.checker.clients.notes import Notes
from tools.campaigns.faults.world import INPUT, PROCESSORS, World


def ends(world: World) -> dict[TopicPartition, tuple[int, int]]:
    """Return the last stable offset and the high watermark of each partition."""
    latest = {
        TopicPartition(topic, number): OffsetSpec.latest()
        for topic, count in world.topics.items()
        for number in range(count)
    }
    with Admin(bootstrap_servers=world.cluster.bootstrap_servers) as admin:
        # In this order, a marker between the two calls cannot look like an open transaction.
        high = admin.list_offsets(latest, isolation_level="read_uncommitted")
        stable = admin.list_offsets(latest, isolation_level="read_committed")
    return {place: (stable[place].offset or 0, high[place].offset or 0) for place in latest}


def unstable_offsets(world: World) -> dict[str, int]:
    """Return the number of offsets that open transactions hide, for each partition that has any."""
    return {
        f"{place.topic}/{place.partition}": high - stable
        for place, (stable, high) in ends(world).items()
        if stable < high
    }


def note_final_state(world: World) -> None:
    """Add the ends of all partitions and the offsets of the processors to the history."""
    notes = Notes(world.fleet.folder / "notes" / "operator.notes")
    for place, offsets in ends(world).items():
        notes.note("H", place.topic, place.partition, *offsets)
    with Admin(bootstrap_servers=world.cluster.bootstrap_servers) as admin:
        committed = admin.list_group_offsets(PROCESSORS)
    for number in range(world.topics[INPUT]):
        found = committed.get(TopicPartition(INPUT, number))
        notes.note("O", INPUT, number, PROCESSORS, 0 if found is None else found.offset)
    notes.flush()
