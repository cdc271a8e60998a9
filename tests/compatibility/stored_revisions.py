"""Notes the revisions of all items in the catalog, and checks that they are kept."""

from millstream import Admin


def store_revisions(address, stored):
    with Admin(bootstrap_servers=address) as admin:
        stored["revisions"] = _revisions(admin)


def check_revisions(address, stored):
    with Admin(bootstrap_servers=address) as admin:
        assert _revisions(admin) == stored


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
