"""Notes the revisions of all items in the catalog, and checks that they are kept."""

from millstream import Admin
from tests.compatibility.stored_policies import REWRITTEN_POLICIES


def store_revisions(address, stored):
    with Admin(bootstrap_servers=address) as admin:
        stored["revisions"] = _revisions(admin)


def check_revisions(address, stored, *, has_exact_case=True):
    """An item gets a higher revision if the upgrade rewrites its query."""
    with Admin(bootstrap_servers=address) as admin:
        found = _revisions(admin)
    rewritten = {} if has_exact_case else {"policies": REWRITTEN_POLICIES, "dashboards": ["Kept ü"]}
    for kind, names in rewritten.items():
        for name in stored[kind].keys() & names:
            assert found[kind][name] > stored[kind][name]
            found[kind][name] = stored[kind][name]
    assert found == stored


def _revisions(admin):
    listings = {
        "rules": admin.list_alerts(),
        "destinations": admin.list_alert_destinations(),
        "searches": admin.list_saved_searches(),
        "dashboards": admin.list_dashboards(),
        "parsers": admin.list_parsers(),
        "policies": admin.list_policies(),
    }
    return {kind: {one.name: one.revision for one in items} for kind, items in listings.items()}
