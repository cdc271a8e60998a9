"""Changes of the catalog, and the internal topics that the first rule creates."""

import pytest

from millstream_metadata.export import export_metadata
from millstream_metadata.image import ALERT_HISTORY_TOPIC, ALERT_STATE_TOPIC
from millstream_metadata.image_codec import decode_image, encode_image
from millstream_protocol.errors import ServiceError
from millstream_protocol.v1 import controller_service_pb2 as pb
from millstream_protocol.v1.metadata_command_pb2 import ChangeCatalog
from tests.fakes import metadata_images as images
from tests.fakes.metadata_requests import execute

RULE = {"rule": {"name": "errors", "labels": dict.fromkeys("abcdefgh", "x")}}
HOOK = {"name": "hook", "kind": 1, "url": "https://hooks.invalid/s3cret"}
CREATE = pb.ExecuteRequest(create_topic={"name": ALERT_STATE_TOPIC})


def upgraded(image):
    return images.after(image, images.raise_version(image))


def alter(image, revision, **items):
    return execute(
        image, pb.ExecuteRequest(alter_catalog={"change": {"revision": revision, **items}})
    )


def test_only_the_first_rule_creates_the_internal_topics():
    image, _ = alter(upgraded(images.image_with(1)), 1, searches=[{"name": "mine"}])
    assert not image.topics
    image, _ = alter(image, 2, rules=[RULE])
    assert image.topic(ALERT_STATE_TOPIC).internal
    assert image.topic(ALERT_HISTORY_TOPIC).internal
    assert alter(image, 3, rules=[RULE])[0].topics == image.topics


def test_a_change_that_is_based_on_an_older_revision_has_no_effect():
    image, _ = alter(upgraded(images.image_with(1)), 1, destinations=[HOOK])
    after, response = alter(image, 1, removed_destinations=["hook"])
    assert after is image
    assert response.stale_catalog


def test_a_snapshot_keeps_the_catalog_and_a_printed_image_has_no_url():
    items = {"rules": [RULE], "destinations": [HOOK], "searches": [{"name": "mine"}]}
    image, _ = alter(upgraded(images.image_with(1)), 1, **items)
    restored = decode_image(encode_image(image))
    assert restored.catalog == image.catalog
    assert encode_image(restored) == encode_image(image)
    assert "s3cret" not in repr(image)


def test_the_names_are_reserved_but_an_older_topic_is_not_taken_over():
    with pytest.raises(ServiceError, match="is internal"):
        execute(upgraded(images.image_with(1)), CREATE)
    image = images.after(images.image_with(1), images.add_topic(1, (1,), name="__alert_state"))
    with pytest.raises(ServiceError, match="which an ordinary topic has"):
        alter(upgraded(image), 1, rules=[RULE])


def test_parsers_are_stored():
    parsers = [{"parser": {"name": "shop", "levels": dict.fromkeys("abcdefgh", "info")}}]
    image = images.image_with(1)
    image, _ = alter(upgraded(image), 1, parsers=parsers)
    restored = decode_image(encode_image(image))
    assert list(restored.catalog.parsers) == ["shop"]
    assert encode_image(restored) == encode_image(image)
    assert not alter(restored, 2, removed_parsers=["shop"])[0].catalog.parsers


def test_destinations_are_stored_and_backed_up_without_secrets():
    headers = dict.fromkeys("abcdefgh", "s3cret")
    template = HOOK | {"kind": 9, "body_template": "1", "content_type": "a/b", "headers": headers}
    mail = HOOK | {"name": "mail", "kind": 4, "recipients": ["a@b"], "sender": "c@d"}
    image = images.image_with(1)
    image, _ = alter(upgraded(image), 1, destinations=[template, mail])
    restored = decode_image(encode_image(image))
    assert restored.catalog.snapshot() == ChangeCatalog(revision=1, destinations=[template, mail])
    assert encode_image(restored) == encode_image(image)
    backup = export_metadata(image)
    destinations = decode_image(backup).catalog.destinations
    assert (destinations["hook"].body_template, destinations["mail"].sender) == ("1", "c@d")
    assert b"s3cret" not in backup


def test_dashboards_are_stored_and_backed_up():
    dashboards = [{"name": "Shop", "panels": [{"title": "Errors", "topics": ["@logs"]}]}]
    image = images.image_with(1)
    image, _ = alter(upgraded(image), 1, dashboards=dashboards)
    for stored in (encode_image(image), export_metadata(image)):
        snapshot = decode_image(stored).catalog.snapshot()
        assert snapshot == ChangeCatalog(revision=1, dashboards=dashboards)
    image, _ = alter(image, 2, removed_dashboards=["Shop"])
    assert not image.catalog.dashboards


def test_policies_are_stored():
    policy = {"name": "secrets", "topics": ["@logs"], "mask": {"detectors": ["email"]}}
    policies = [{"policy": policy, "hash_key": b"key"}]
    image = images.image_with(1)
    image, _ = alter(upgraded(image), 1, policies=policies)
    restored = decode_image(encode_image(image))
    assert restored.catalog.policies["secrets"].hash_key == b"key"
    assert encode_image(restored) == encode_image(image)
    ended = [{"policy": {"name": "health", "drop": {}}, "start_ms": 5, "end_ms": 9}]
    image, _ = alter(restored, 2, removed_policies=["secrets"], ended_policies=ended)
    catalog = decode_image(encode_image(image)).catalog
    assert not catalog.policies
    assert [(one.policy.name, one.end_ms) for one in catalog.ended_policies] == [("health", 9)]


def test_a_snapshot_keeps_the_revisions_of_items_and_an_import_resets_them():
    mine = {"collection": "searches", "name": "mine"}
    items = {"searches": [{"name": "mine"}], "dashboards": [{"name": "Shop", "revision": 5}]}
    image, _ = alter(
        upgraded(images.image_with(1)), 1, item_revisions=[mine | {"revision": 7}], **items
    )
    assert decode_image(encode_image(image)).catalog.revision_of("searches", "mine") == 7
    imported = image.catalog.snapshot_for_import()
    assert not imported.item_revisions
    assert imported.dashboards[0].revision == 1
    image, _ = alter(image, 2, removed_searches=["mine"], item_revisions=[mine])
    assert not image.catalog.item_revisions
