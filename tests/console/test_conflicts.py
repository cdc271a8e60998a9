"""A colleague changes an item while a user has its dialog open."""

import pytest
from playwright.sync_api import expect

from millstream import Admin, NewTopic
from millstream.testing import Cluster
from tests.catalog_kinds import KINDS
from tests.console.pages import button, field, open_dialog, submit, visit

full = pytest.mark.full
CONFLICT = "was changed meanwhile"


@pytest.fixture(scope="module")
def cluster():
    with Cluster(console_enable=True) as cluster:
        yield cluster


@pytest.fixture(scope="module")
def admin(cluster):
    with Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:
        admin.create_topics([NewTopic("logs", 1)])
        yield admin


@pytest.mark.parametrize(
    ("kind", "path", "noun", "label", "typed"),
    [
        ("policy", "policies", "policy", "Condition", "a=b"),
        pytest.param("parser", "parsers", "parser", "Condition", "a=b", marks=full),
        pytest.param("alert", "alerts/mine", "rule", "Query", "a=b", marks=full),
        pytest.param(
            "alert destination", "alerts?tab=destinations", "destination", "Body", "1", marks=full
        ),
    ],
)
def test_a_dialog_reports_a_conflict_and_keeps_the_input(
    page, admin, kind, path, noun, label, typed
):
    items = KINDS[kind]
    suffix = "" if kind == "alert" else " mine"
    items.put(admin, "mine", "first")
    visit(page, path)
    dialog = open_dialog(page, f"Edit{suffix}")
    field(dialog, label).fill(typed)
    revision = items.put(admin, "mine", "second")
    # The first attempt reloads the page's data, which must not update the dialog's revision.
    for _ in range(2):
        if kind == "policy":  # With a new condition, the mask hides less.
            dialog.get_by_label("to confirm").fill("mine")
        button(dialog, f"Save the {noun}").click()
        expect(dialog).to_contain_text(CONFLICT)
    expect(field(dialog, label)).to_have_value(typed)
    button(dialog, "Cancel").click()
    assert items.read(admin, "mine").revision == revision

    dialog = open_dialog(page, f"Delete{suffix}")
    items.put(admin, "mine", "third")
    dialog.get_by_label("to confirm").fill("mine")
    button(dialog, f"Delete the {noun}").click()
    expect(dialog).to_contain_text(CONFLICT)

    visit(page, path)
    submit(open_dialog(page, f"Delete{suffix}"), f"Delete the {noun}", confirm="mine")
    assert items.read(admin, "mine") is None


@full
def test_a_changed_dashboard_is_not_deleted(page, admin):
    KINDS["dashboard"].put(admin, "mine", "first")
    visit(page, "dashboards/mine")
    button(page, "Edit").click()
    dialog = open_dialog(page, "Delete")
    KINDS["dashboard"].put(admin, "mine", "second")
    dialog.get_by_label("to confirm").fill("mine")
    button(dialog, "Delete").click()
    expect(dialog).to_contain_text(CONFLICT)


@full
def test_a_changed_search_is_replaced_only_after_it_was_shown(page, admin):
    KINDS["search"].put(admin, "mine", "first")
    visit(page, "logs", topics="logs", q="third")
    dialog = open_dialog(page, "Saved searches")
    field(dialog, "Save the current search as").fill("mine")
    expect(dialog).to_contain_text("first")
    KINDS["search"].put(admin, "mine", "second")
    button(dialog, "Replace").click()
    expect(dialog).to_contain_text(CONFLICT)
    expect(dialog).to_contain_text("second")
    submit(dialog, "Replace")
    assert KINDS["search"].read(admin, "mine").query == "third"
