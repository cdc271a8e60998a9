"""The feature gate: when the metadata version rises, and what waits for it."""

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from millstream_metadata.decisions.nodes import Commands, decide_registration
from millstream_metadata.decisions.version import (
    VersionLimit,
    check_proposable,
    decide_raise,
    decide_start,
    own_report,
    version_limits,
)
from millstream_metadata.image import Image
from millstream_metadata.image_codec import decode_image, encode_image
from millstream_metadata.metadata_version import (
    COMMAND_VERSIONS,
    LATEST_VERSION,
    OLDEST_VERSION,
    NewerMetadataError,
)
from millstream_protocol.errors import Reason, ServiceError
from millstream_protocol.v1 import controller_service_pb2 as controller_pb
from millstream_protocol.v1 import metadata_command_pb2 as pb
from tests.fakes import metadata_images as images

OLD = pb.MetadataVersionReport(supported=OLDEST_VERSION)
NEW, HELD = own_report(0), own_report(OLDEST_VERSION)
TAKE_PRODUCER_ID = images.command(take_producer_id=pb.TakeProducerId())


def raised(image: Image) -> Image:
    return images.after(image, images.raise_version(image))


def at_oldest(*node_ids: int) -> Image:
    image = images.image_with(*node_ids)
    return images.after(image, images.raise_version(image, OLDEST_VERSION))


def registration(image: Image, report: pb.MetadataVersionReport) -> Commands:
    request = controller_pb.Registration(
        cluster_id=images.CLUSTER_ID,
        node_id=7,
        incarnation_id=b"i" * 16,
        roles=[3],
        metadata_versions=report,
    )
    return decide_registration(image, request, predecessor_is_dead=False, session_timeout_ms=3000)


def test_every_command_has_a_metadata_version() -> None:
    assert set(COMMAND_VERSIONS) == set(pb.MetadataCommand.DESCRIPTOR.fields_by_name)
    assert max(COMMAND_VERSIONS.values()) <= LATEST_VERSION


def test_only_the_commands_of_release_0_2_0_have_version_1() -> None:
    fields = pb.MetadataCommand.DESCRIPTOR.fields
    assert {one.number for one in fields if COMMAND_VERSIONS[one.name] == 1} == set(range(1, 23))


REPORTS = st.dictionaries(
    st.integers(1, 4),
    st.sampled_from([OLD, HELD, NEW, NEW, NEW, own_report(LATEST_VERSION)]),
    min_size=3,
)


@given(st.sets(st.integers(1, 4), min_size=1), st.sets(st.integers(1, 4)), REPORTS, REPORTS)
def test_the_version_rises_exactly_when_every_member_allows_it(
    voter_ids: set[int],
    node_ids: set[int],
    voters: dict[int, pb.MetadataVersionReport],
    sessions: dict[int, pb.MetadataVersionReport],
) -> None:
    image = at_oldest(*node_ids)
    blocking = {one for one in voter_ids if voters.get(one, OLD) in (OLD, HELD)}
    blocking |= {one for one in node_ids if sessions.get(one, OLD) in (OLD, HELD)}
    limits = version_limits(image, voter_ids, voters, sessions)
    assert {limit.node_id for limit in limits} == blocking
    commands = decide_raise(image, limits)
    if blocking:
        assert not commands
        with pytest.raises(ServiceError):
            check_proposable(image, [images.raise_version(image)], limits)
    else:
        check_proposable(image, commands, limits)
        assert images.after(image, *commands).metadata_version == LATEST_VERSION


def test_a_rejected_command_names_each_node_that_holds_the_version_back() -> None:
    image = at_oldest(1, 2, 3)
    image = images.after(image, images.fence(image, 3))
    limits = version_limits(image, [8, 9], {8: NEW, 9: HELD}, {1: NEW, 2: OLD})
    with pytest.raises(ServiceError) as caught:
        check_proposable(image, [images.raise_version(image, 18)], limits)
    assert caught.value.reason == Reason.UNSUPPORTED
    assert caught.value.message == (
        "raise_metadata_version needs metadata version 18, but the cluster is at version 17: "
        "node 2 runs a release that supports only version 17; "
        "node 3 is not connected to the controller; node 9 has metadata.version.max=17"
    )


def test_a_command_above_the_clusters_version_is_neither_proposed_nor_applied(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setitem(COMMAND_VERSIONS, "take_producer_id", 2)
    image = images.image_with(1)
    for limits in ([], [VersionLimit(1, 1, "software")]):
        with pytest.raises(ServiceError, match="take_producer_id needs metadata version 2"):
            check_proposable(image, [TAKE_PRODUCER_ID], limits)
    applied = images.apply(image, TAKE_PRODUCER_ID)
    assert (applied.result.reason, applied.image) == ("UNSUPPORTED", image)
    check_proposable(raised(image), [TAKE_PRODUCER_ID], [])
    images.after(raised(image), TAKE_PRODUCER_ID)


def test_the_version_never_decreases() -> None:
    image = raised(images.image_with(1))
    assert not decide_raise(image, version_limits(image, [9], {9: HELD}, {}))
    assert images.apply(image, images.raise_version(image, 1)).result.reason == "VERSION_CONFLICT"


def test_a_raise_is_rejected_if_a_node_registered_after_the_decision() -> None:
    image = images.image_with(1)
    late = images.apply(images.after(image, *registration(image, OLD)), images.raise_version(image))
    assert (late.result.reason, late.image.metadata_version) == ("VERSION_CONFLICT", 1)


def test_a_registration_is_rejected_if_the_version_rose_after_the_decision() -> None:
    image = images.image_with(1)
    late = images.apply(raised(image), *registration(image, OLD))
    assert (late.result.reason, late.image.node(7)) == ("VERSION_CONFLICT", None)


def test_only_nodes_that_support_the_clusters_version_can_register() -> None:
    image = raised(images.image_with(1))
    with pytest.raises(ServiceError, match="supports only version 17: upgrade the node"):
        registration(image, OLD)
    for report in (NEW, HELD):
        assert images.after(image, *registration(image, report)).node(7) is not None


@pytest.mark.parametrize(
    ("limits", "version"),
    [
        ([], LATEST_VERSION),
        ([VersionLimit(9, 1, "disconnected")], LATEST_VERSION),
        ([VersionLimit(9, OLDEST_VERSION, "setting")], OLDEST_VERSION),
    ],
)
def test_a_new_cluster_begins_with_the_version_of_its_connected_voters(limits, version):
    image = images.image_with()
    started = images.after(image, *decide_start(image, limits))
    assert (started.metadata_version, started.initial_metadata_version) == (version, version)
    assert not decide_start(started, [])


@pytest.mark.parametrize("stored_version", [1, 9, 16])
def test_an_old_cluster_starts_at_the_oldest_version_while_its_brokers_are_down(stored_version):
    image = replace(images.image_with(1, 2), metadata_version=stored_version)
    limits = version_limits(image, [9], {9: NEW}, {})
    started = images.after(image, *decide_start(image, limits))
    assert (started.metadata_version, started.initial_metadata_version) == (OLDEST_VERSION, 0)


def test_newer_metadata_raises_instead_of_being_skipped() -> None:
    image = images.image_with(1)
    with pytest.raises(NewerMetadataError, match="unknown metadata command"):
        images.apply(image, pb.MetadataCommand.FromString(b"\xfa\x3e\x00"))  # field 1007
    with pytest.raises(NewerMetadataError, match="upgrade this node"):
        images.apply(image, images.raise_version(image, LATEST_VERSION + 1))
    with pytest.raises(NewerMetadataError, match="upgrade this node"):
        decode_image(encode_image(replace(image, metadata_version=LATEST_VERSION + 1)))
