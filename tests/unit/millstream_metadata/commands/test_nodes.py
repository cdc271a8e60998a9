"""Commands about nodes that arrive late."""

from tests.fakes import metadata_images as images


def test_a_late_fence_command_does_not_end_a_later_session() -> None:
    image = images.image_with(1, 2)
    late = images.fence(image, 1)
    image = images.after(image, images.fence(image, 1))
    assert images.apply(image, late).result.reason == "VERSION_CONFLICT"
    image = images.after(image, images.unfence(image, 1))
    assert images.apply(image, late).result.reason == "VERSION_CONFLICT"
    assert not image.nodes[1].fenced


def test_a_late_unfence_command_does_not_revive_a_dead_node() -> None:
    image = images.image_with(1, 2)
    image = images.after(image, images.fence(image, 1))
    late = images.unfence(image, 1)
    image = images.after(image, late)
    image = images.after(image, images.fence(image, 1))
    assert images.apply(image, late).result.reason == "VERSION_CONFLICT"
    assert image.nodes[1].fenced
