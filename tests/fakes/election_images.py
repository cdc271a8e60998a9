"""Images of one partition whose brokers fail, return and report their logs."""

from millstream_metadata.image import Image, PartitionState
from millstream_protocol.v1 import metadata_command_pb2 as pb
from tests.fakes import metadata_images as images


def partition(image: Image, number: int = 0) -> PartitionState:
    """A partition of the one topic."""
    return image.topics[images.topic_id(1)].partitions[number]


def cluster(*replicas: int, min_isr: int = 1, flush_mode: str = "fsync") -> Image:
    """Three live brokers and a topic with one partition."""
    image = images.image_with(1, 2, 3)
    return images.after(
        image, images.add_topic(1, replicas, min_isr=min_isr, flush_mode=flush_mode)
    )


def fenced(image: Image, *node_ids: int) -> Image:
    """Return the image after these brokers were fenced, in order."""
    for node_id in node_ids:
        image = images.after(image, images.fence(image, node_id))
    return image


def restarted(
    image: Image,
    node_id: int,
    *,
    previous_epoch: int | None = None,
    clean: bool = False,
    directory: int | None = None,
) -> Image:
    """Return the image after a fenced broker has registered again and was unfenced."""
    known = image.nodes[node_id].epoch
    command = images.register(
        node_id,
        incarnation=image.version + 1,
        previous_epoch=known if previous_epoch is None else previous_epoch,
        clean=clean,
        directory=directory,
    )
    image = images.after(image, command)
    return images.after(image, images.unfence(image, node_id))


def power_cut(*replicas: int, min_isr: int = 2, flush_mode: str = "page_cache") -> Image:
    """Return the image after all brokers failed and returned, outside the ISR and the ELR."""
    image = fenced(cluster(*replicas, min_isr=min_isr, flush_mode=flush_mode), *replicas)
    for node_id in sorted(replicas, reverse=True):
        image = restarted(image, node_id, previous_epoch=0)
    return image


def told(image: Image, node_id: int, last_epoch: int, end: int) -> Image:
    """Return the image after a broker has reported its log's last epoch and end offset."""
    state = partition(image)
    return images.after(
        image,
        images.command(
            note_recovered_log=pb.NoteRecoveredLog(
                topic_id=images.topic_id(1),
                expected_partition_epoch=state.partition_epoch,
                replica=pb.ReplicaRegistration(
                    node_id=node_id, node_epoch=image.nodes[node_id].epoch
                ),
                last_epoch=last_epoch,
                synced_end_offset=end,
            )
        ),
    )


def damaged(image: Image, node_id: int) -> Image:
    """Return the image after a broker has reported a corrupt log."""
    replica = pb.ReplicaRegistration(node_id=node_id, node_epoch=image.nodes[node_id].epoch)
    command = pb.RemoveDamagedReplica(
        topic_id=images.topic_id(1),
        expected_partition_epoch=partition(image).partition_epoch,
        replica=replica,
    )
    return images.after(image, images.command(remove_damaged_replica=command))
