"""When electing a replica that was removed from the ISR and the ELR may lose records (invariants 5
and 7: clean elections and unclean restarts)."""

from msgspec.structs import replace

from millstream_metadata.clock.timeline import CHECKPOINT_MS
from millstream_metadata.image import Image
from millstream_metadata.image_codec import decode_image, encode_image
from millstream_metadata.metadata_version import LATEST_VERSION, OLDEST_VERSION
from millstream_metadata.partitions.possible_losses import LIFETIME_MS
from millstream_protocol.v1 import metadata_command_pb2 as pb
from tests.fakes import metadata_images as images
from tests.fakes.election_images import (
    cluster,
    damaged,
    fenced,
    partition,
    power_cut,
    restarted,
    told,
)


def test_synced_logs_that_were_all_compared_lost_nothing() -> None:
    image = power_cut(1, 2, 3, flush_mode="fsync")
    assert not partition(image).possible_loss
    led = partition(told(told(image, 2, 4, 90), 3, 4, 80))
    assert (led.leader_id, led.recovering, led.possible_loss) == (2, True, False)


def test_a_log_that_can_no_longer_be_compared_counts_as_a_possible_loss() -> None:
    image = power_cut(1, 2, 3, flush_mode="fsync")
    for left in (damaged(image, 3), restarted(fenced(image, 3), 3, directory=9)):
        led = partition(left)
        assert (led.leader_id, led.recovering, led.possible_loss) == (2, True, True)
        alone = pb.ChangePartition(
            topic_id=images.topic_id(1),
            expected_partition_epoch=led.partition_epoch,
            in_sync_replica_ids=[2],
        )
        after = images.after(left, images.command(change_partition=alone))
        assert not partition(after).possible_loss, "from now on its log is the valid one"


def after_lossy_election(metadata_version: int = LATEST_VERSION) -> Image:
    image = replace(power_cut(1, 2, 3, flush_mode="fsync"), metadata_version=metadata_version)
    image = damaged(image, 3)
    return images.after(image, images.in_sync(image, 1, 0, 2))


def later(image: Image, elapsed_ms: int) -> Image:
    clock = image.clock
    clock = replace(clock, revision=clock.revision + 1, steady_ms=clock.steady_ms + elapsed_ms)
    return images.after(image, images.command(set_clock=clock.record()))


def test_the_image_lists_a_possible_loss_for_its_lifetime_also_after_a_snapshot() -> None:
    image = after_lossy_election()
    for _ in range(LIFETIME_MS // CHECKPOINT_MS - 1):
        image = later(image, CHECKPOINT_MS)
    image = decode_image(encode_image(image))
    assert image.possible_losses.keys() == {(images.topic_id(1), 0)}
    assert not later(image, CHECKPOINT_MS).possible_losses


def test_a_downtime_does_not_expire_a_possible_loss() -> None:
    assert later(after_lossy_election(), 2 * LIFETIME_MS).possible_losses


def test_the_image_lists_no_election_among_synced_logs() -> None:
    image = replace(power_cut(1, 2, 3, flush_mode="fsync"), metadata_version=LATEST_VERSION)
    assert not told(told(image, 2, 4, 90), 3, 4, 80).possible_losses


def test_the_image_lists_no_possible_loss_while_an_older_release_may_run() -> None:
    assert not after_lossy_election(OLDEST_VERSION).possible_losses


def test_a_possible_loss_is_cleared_when_an_eligible_replica_leads() -> None:
    image = restarted(fenced(cluster(1, 2, min_isr=2), 1, 2), 1, previous_epoch=0)
    image = damaged(image, 1)
    assert partition(image).possible_loss, "in case 2 loses its place too"
    led = partition(restarted(image, 2))
    assert (led.leader_id, led.recovering, led.possible_loss) == (2, False, False)


def test_what_was_acknowledged_in_page_cache_mode_may_be_lost_in_fsync_mode() -> None:
    image = cluster(1, flush_mode="page_cache")
    mode = pb.ChangeTopicConfigs(topic_id=images.topic_id(1), min_isr=1, flush_mode="fsync")
    image = images.after(image, images.command(change_topic_configs=mode))
    led = partition(restarted(fenced(image, 1), 1))
    assert (led.leader_id, led.recovering, led.possible_loss) == (1, True, True)
