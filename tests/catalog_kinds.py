"""The SDK's calls for each kind of item in the catalog, behind one interface."""

from collections.abc import Callable
from dataclasses import dataclass

from millstream import (
    Admin,
    AlertDestination,
    AlertRule,
    Dashboard,
    Parser,
    Policy,
    SavedSearch,
)


@dataclass
class Kind:
    # Takes a name, and a word that distinguishes the definitions.
    define: Callable
    create: Callable
    apply: Callable
    list_all: Callable
    delete: Callable

    def put(self, admin, name, word, revision=0):
        self.apply(admin, self.define(name, word), {name: revision})
        return self.read(admin, name).revision

    def read(self, admin, name):
        return next((item for item in self.list_all(admin) if item.name == name), None)


KINDS = {
    "parser": Kind(
        lambda name, word: Parser(name, pattern=f"{word} <id>"),
        Admin.create_parser,
        lambda admin, item, revisions: admin.apply_parsers([item], revisions=revisions),
        Admin.list_parsers,
        Admin.delete_parser,
    ),
    "policy": Kind(
        lambda name, word: Policy(name, "logs", mask_fields=[word]),
        Admin.create_policy,
        lambda admin, item, revisions: admin.apply_policies([item], revisions=revisions),
        Admin.list_policies,
        Admin.delete_policy,
    ),
    "dashboard": Kind(
        lambda name, word: Dashboard(name, filter=word),
        lambda admin, item: admin.apply_dashboards([item], create_only=True),
        lambda admin, item, revisions: admin.apply_dashboards([item], revisions=revisions),
        Admin.list_dashboards,
        Admin.delete_dashboard,
    ),
    "search": Kind(
        lambda name, word: SavedSearch(name, "logs", word),
        Admin.save_search,
        lambda admin, item, revisions: admin.save_search(
            item, replace=True, revision=revisions[item.name]
        ),
        Admin.list_saved_searches,
        Admin.delete_saved_search,
    ),
    "alert": Kind(
        lambda name, word: AlertRule(name, "logs", word, above=1),
        lambda admin, item: admin.apply_alerts([item], create_only=True),
        lambda admin, item, revisions: admin.apply_alerts([item], rule_revisions=revisions),
        Admin.list_alerts,
        Admin.delete_alert,
    ),
    "alert destination": Kind(
        # No rule uses it, so nothing is sent.
        lambda name, word: AlertDestination(
            name, "template", "https://hooks.invalid/", body_template=f'"{word}"'
        ),
        lambda admin, item: admin.apply_alerts([], [item], create_only=True),
        lambda admin, item, revisions: admin.apply_alerts(
            [], [item], destination_revisions=revisions
        ),
        Admin.list_alert_destinations,
        Admin.delete_alert_destination,
    ),
}
