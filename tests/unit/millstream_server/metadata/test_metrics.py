"""Metrics that the active controller reports for partitions and for nodes that are down."""

from millstream_protocol.v1 import metadata_command_pb2 as command_pb
from tests.fakes import metadata_images as images
from tests.fakes.controller_bench import OTHER, ControllerBench


async def commit(bench: ControllerBench, *commands: command_pb.MetadataCommand) -> None:
    await bench.controller.commit(commands)


async def test_partitions_without_any_live_replica_are_counted(
    bench: ControllerBench,
) -> None:
    def sample(name: str) -> float | None:
        return bench.registry.get_sample_value(f"millstream_{name}_partitions")

    for node_id in (1, 2):
        await bench.live(node_id)
    await commit(bench, images.add_topic(1, (1, 2), (2, 1), min_isr=2))
    names = ("leaderless", "under_min_isr", "at_min_isr", "under_replicated")
    assert [sample(name) for name in names] == [0, 0, 2, 0]
    await commit(bench, images.fence(bench.controller.image, 2))
    assert [sample(name) for name in names] == [0, 2, 0, 2]
    await commit(bench, images.fence(bench.controller.image, 1))
    assert [sample(name) for name in names] == [2, 2, 0, 2]
    bench.consensus.depose(OTHER)
    assert [sample(name) for name in names] == [0, 0, 0, 0]


async def test_only_the_controller_reports_a_missing_node(
    bench: ControllerBench,
) -> None:
    def up(node_id: int, role: str = "broker") -> float | None:
        labels = {"node_id": str(node_id), "node_role": role}
        return bench.registry.get_sample_value("millstream_node_up", labels)

    await bench.live(11)
    await bench.live(12)
    assert (up(1, "metadata"), up(11), up(12), up(13)) == (1, 1, 1, None)
    await commit(bench, images.fence(bench.controller.image, 12))
    assert (up(11), up(12)) == (1, 0)
    bench.consensus.depose(OTHER)
    assert (up(1, "metadata"), up(11), up(12)) == (None, None, None)
