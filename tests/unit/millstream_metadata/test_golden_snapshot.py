"""The state of metadata versions 16 to 18 that a single, healthy node's data folder lacks."""

from pathlib import Path

from millstream_metadata.clock.state import ClockState
from millstream_metadata.clock.timeline import ClockJump
from millstream_metadata.commands.apply import answered
from millstream_metadata.image import Handover, Trim
from millstream_metadata.image_codec import decode_image
from millstream_metadata.topics.search_mode import reads_events
from millstream_protocol.v1.controller_service_pb2 import ExecuteResponse
from tests.fakes.moved_partitions import partition

GOLDEN = Path(__file__).parent / "golden"
CLOCK = ClockState(
    revision=1,
    steady_ms=2,
    boot_id="boot",
    elapsed_ms=3,
    offset_ms=-4,
    unverified_ms=5,
    jumps=(ClockJump(9, 1, -8), ClockJump(2, 6, 4, is_unexplained=True, may_be_real=True)),
    probation_end_ms=6,
    wrong_clocks_ms={3: -7},
)


def golden_image(name):
    return decode_image(bytes.fromhex((GOLDEN / name).read_text()))


def test_a_stored_snapshot_keeps_its_clock_jumps_handover_and_trim():
    image = golden_image("version-16.hex")
    assert image.clock == CLOCK
    assert (partition(image).handover, partition(image).trims) == (Handover(2), (Trim(1, 40),))


def test_a_stored_snapshot_keeps_its_downtime_and_the_confirmation_of_a_policy():
    image = golden_image("version-16-downtime-policies.hex")
    assert image.clock.jumps == (ClockJump(2, 6, 4, is_unexplained=True, is_downtime=True),)
    confirmed = {name: record.uses_own_values for name, record in image.catalog.policies.items()}
    assert confirmed == {"confirmed": True, "unconfirmed": False}


def test_a_stored_snapshot_keeps_whether_a_mask_passes_binary_records():
    policies = golden_image("version-17-pass-binary.hex").catalog.policies
    passing = {name: record.policy.mask.pass_binary for name, record in policies.items()}
    assert passing == {"passing": True, "rejecting": False}


def test_a_stored_snapshot_keeps_whether_a_mask_covers_compacted_topics():
    policies = golden_image("version-18-compacted-masks.hex").catalog.policies
    covering = {name: record.covers_compacted for name, record in policies.items()}
    assert covering == {"new": True, "old": False}


def test_a_stored_snapshot_keeps_whether_the_cluster_was_upgraded():
    assert golden_image("version-16-initial-version.hex").initial_metadata_version == 16
    assert not golden_image("version-16.hex").stores_spans_by_default


def test_a_stored_snapshot_keeps_the_revisions_of_the_catalogs_items():
    catalog = golden_image("version-16-item-revisions.hex").catalog
    collections = ("rules", "destinations", "searches", "parsers", "policies")
    assert [catalog.revision_of(collection, "a") for collection in collections] == [2, 3, 4, 5, 6]
    assert catalog.revision_of("searches", "old") == 1


def test_a_stored_snapshot_keeps_the_results_of_a_batch_of_topics():
    reply = answered(golden_image("version-17-topic-batch.hex"), session_id=1, sequence=1)
    batch = ExecuteResponse.FromString(reply).topic_batch
    created, rejected = batch.results
    assert (created.response.create_topic.topic.name, batch.created_partition_count) == ("a", 2)
    assert (rejected.reason, bool(rejected.message)) == ("INVALID_TOPIC_NAME", True)


def test_a_stored_snapshot_keeps_the_search_mode_and_how_policies_and_rules_read_events():
    image = golden_image("version-17-events.hex")
    modes = {topic.name: reads_events(topic.configs) for topic in image.topics.values()}
    assert modes == {"orders": True, "logs": False}
    policies, rules = image.catalog.policies, image.catalog.rules
    expected = {"new": True, "old": False}
    assert {name: record.reads_schemas for name, record in policies.items()} == expected
    assert {name: record.names_positions for name, record in rules.items()} == expected


def test_a_stored_snapshot_keeps_all_digits_of_a_threshold():
    rules = golden_image("version-17-exact-above.hex").catalog.rules
    limits = {name: (record.rule.above, record.rule.exact_above) for name, record in rules.items()}
    assert limits == {"exact": (2**53 + 4, str(2**53 + 3)), "double": (0.5, "")}
