"""Topics are tiered only with an archive, and no setting drops archived records by accident."""

import pytest

from millstream_metadata.topics.stored_configs import as_set
from millstream_protocol.errors import ServiceError
from tests.fakes import metadata_images as images
from tests.fakes.archive_metadata import ArchiveMetadata, commit_of

ON, OFF = {"remote.storage.enable": "true"}, {"remote.storage.enable": "false"}
DELETE = {"remote.log.delete.on.disable": "true"}
COMPACT, UNSEALED = {"cleanup.policy": "compact"}, {"seal.enable": "false"}


@pytest.fixture
def archived():
    metadata = ArchiveMetadata().bind().create()
    assert metadata.commit(commit_of()) == [""]
    return metadata


@pytest.mark.parametrize("name", ["logs", "orders"])
@pytest.mark.parametrize("kind", ["create_topic", "auto_create_topic"])
def test_a_new_log_topic_is_tiered_even_if_it_precedes_the_binding(kind, name):
    metadata = ArchiveMetadata(has_archive=True)
    metadata.execute(**{kind: {"name": name}})
    assert not metadata.settings.tiering
    assert metadata.bind().settings.tiering == (name == "logs")


@pytest.mark.parametrize("configs", [OFF, COMPACT, UNSEALED])
def test_the_default_yields_to_a_topics_own_settings(configs):
    assert ArchiveMetadata().bind().create("logs", configs).topic.configs == configs


@pytest.mark.parametrize("name", ["logs", "orders"])
def test_one_setting_tiers_and_seals_an_existing_topic(name):
    metadata = ArchiveMetadata().create(name).bind()
    assert metadata.commit(commit_of()) == ["INVALID_CONFIG"]
    metadata.alter(ON)
    assert (metadata.settings.tiering, metadata.settings.sealing) == (True, True)


def test_the_settings_are_only_stored_until_there_is_an_archive():
    configs = {"remote.storage.enable": " TRUE", "local.retention.ms": "05"}
    metadata = ArchiveMetadata().create("orders", configs)
    assert not metadata.settings.sealing
    assert metadata.settings.local_retention_limits == (None, None)
    assert metadata.bind().settings.local_retention_limits == (5, None)
    assert as_set(metadata.topic.configs) == configs


@pytest.mark.parametrize("conflict", [COMPACT, UNSEALED, {"local.retention.ms": str(10**12)}])
def test_only_a_new_contradiction_is_rejected(conflict):
    with pytest.raises(ServiceError, match=next(iter(conflict))):
        ArchiveMetadata().bind().create("orders", ON | conflict)
    metadata = ArchiveMetadata().create("orders", ON | conflict).bind()
    metadata.alter({"retention.ms": "1000"})
    assert metadata.settings.tiering == (conflict not in (COMPACT, UNSEALED))


@pytest.mark.parametrize(
    ("configs", "limits"),
    [
        ({"retention.ms": "-1"}, (7 * 86_400_000, None)),
        ({"retention.ms": "9", "retention.bytes": "8"}, (9, 8)),
        ({"retention.ms": str(10**12), "local.retention.ms": "-2"}, (10**12, None)),
        ({"retention.ms": "-1", "local.retention.ms": "-1"}, (None, None)),
        ({"local.retention.ms": "0", "local.retention.bytes": "0"}, (0, 0)),
    ],
)
def test_local_retention_never_exceeds_the_total(configs, limits):
    metadata = ArchiveMetadata().bind().create("logs", configs)
    assert metadata.settings.local_retention_limits == limits


@pytest.mark.parametrize("configs", [OFF, COMPACT, UNSEALED, OFF | DELETE | COMPACT, {}])
def test_a_change_that_would_lose_archived_records_is_rejected(archived, configs):
    unset = [] if configs else [*ON]
    with pytest.raises(ServiceError, match="would lose the topic's archived records"):
        archived.alter(configs, unset)
    # The same change may have been decided before the first commit.
    change = {"topic_id": archived.topic.topic_id, "min_isr": 1, "flush_mode": "fsync"}
    command = images.command(change_topic_configs=change | {"set": configs, "unset": unset})
    assert "would lose" in images.apply(archived.image, command).result.message


def test_a_paused_topic_stays_tiered(archived):
    archived.alter({"remote.log.copy.disable": "true"})
    assert (archived.settings.tiering, archived.settings.uploads_paused) == (True, True)


def test_tiering_can_restart_only_after_the_archived_records_are_dropped(archived):
    archived.alter(OFF | DELETE)
    assert archived.commit(commit_of(2, "head-1")) == ["INVALID_CONFIG"]
    with pytest.raises(ServiceError, match="still being deleted"):
        archived.alter(ON)
    assert archived.commit(commit_of(2, "head-1", start_offset=20, segment_count=0)) == [""]
    archived.alter(ON)
    assert archived.commit(commit_of(3, "head-2", start_offset=5, end_offset=15)) == [""]
