"""The rules, saved searches and dashboards of a deleted user lose their owner."""

import pytest

from millstream_metadata.catalog import Catalog
from millstream_metadata.security_state import SecurityState
from millstream_protocol.errors import ServiceError
from millstream_protocol.v1.metadata_command_pb2 import ChangeCatalog
from millstream_server.security.serving import user_deletion


def catalog_of(*users):
    items = [{"name": user, "owner": f"User:{user}"} for user in users]
    rules = [{"rule": {"name": user}, "owner": {"user": user}} for user in users]
    return Catalog().changed(ChangeCatalog(rules=rules, searches=items, dashboards=items))


@pytest.mark.parametrize(("size_bytes", "change_count"), [(1, 3), (1000, 1)])
def test_only_the_deleted_users_items_lose_their_owner(monkeypatch, size_bytes, change_count):
    monkeypatch.setattr(user_deletion, "_DISOWNED_BYTES", size_bytes)
    catalog = catalog_of("kim", "lee")
    while change := user_deletion.disowning(catalog, {"kim"}):
        catalog = catalog.changed(change)
    assert catalog.revision == change_count
    assert catalog.rules["kim"].owner == user_deletion.deleted_owner()
    assert catalog.rules["lee"].owner.user == "lee"
    for items in (catalog.searches, catalog.dashboards):
        assert (items["kim"].owner, items["lee"].owner) == ("User:ANONYMOUS", "User:lee")


def test_an_interrupted_deletion_can_be_repeated_while_the_user_owns_items():
    user_deletion.revocation(SecurityState(), catalog_of("kim"), "kim")
    with pytest.raises(ServiceError, match="no password, token or grant"):
        user_deletion.revocation(SecurityState(), catalog_of("lee"), "kim")
