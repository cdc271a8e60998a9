"""``millstream dashboard`` against a cluster in the test's process."""

import shlex

import pytest

from millstream import Admin, Dashboard, DashboardPanel
from millstream.testing import Cluster
from millstream_server.cli.main import main

pytestmark = pytest.mark.slow

FILE = """\
dashboards:
- name: Shop
  since: 6h
  filter: host=a OR host=b
  panels:
  - title: Slow
    kind: graph
    topics: logs.*, web
    query: extract=<"took <ms> ms">
    stats: p95(ms)
    by:
    - a,b
    top: 5
  - title: Alerts
    kind: alerts
"""


@pytest.fixture(scope="module")
def address():
    with Cluster() as cluster:
        yield cluster.bootstrap_servers


@pytest.fixture(autouse=True)
def admin(address):
    with Admin(bootstrap_servers=address) as admin:
        yield admin
        for dashboard in admin.list_dashboards()[1:]:
            admin.delete_dashboard(dashboard.name)


@pytest.fixture
def run(address, tmp_path, capsys, caplog):
    """Run a command, in which FILE has ``text``, and return its output."""
    # The command line changes these levels, and caplog restores them.
    for name in ("millstream", "millstream.reach", "millstream.offsets"):
        caplog.set_level("NOTSET", name)

    def run(command, text="", *, succeeds=True):
        (tmp_path / "file").write_text(text)
        code = main([*shlex.split(command.replace("FILE", str(tmp_path / "file"))), "-b", address])
        printed = "".join(capsys.readouterr())
        assert (code == 0) == succeeds, printed
        return printed

    return run


@pytest.mark.parametrize("group", ["dashboard", "cluster"])
def test_an_applied_file_is_exported_unchanged_and_can_be_applied_again(run, admin, group):
    assert "would create dashboard Shop" in run(f"{group} apply FILE --dry-run", FILE)
    assert "dashboard Shop created" in run(f"{group} apply FILE", FILE)
    stored = admin.describe_dashboard("Shop")
    assert stored.panels[0].topics == ("logs.*", "web")
    assert run("dashboard export") == FILE
    assert "dashboard Shop unchanged" in run(f"{group} apply FILE", FILE)
    assert admin.describe_dashboard("Shop").updated_ms == stored.updated_ms


def test_a_renamed_panel_does_not_count_as_removed(admin):
    def removed(*titles):
        panels = [DashboardPanel(title, "lines", "web") for title in titles]
        return admin.apply_dashboards([Dashboard("Shop", panels)])[0].removed_panels

    removed("Errors", "Copy")
    assert removed("Failures", "Copy") == ()
    assert removed("Copy") == ("Failures",)


def test_apply_names_the_panels_that_it_removes(run, admin):
    admin.apply_dashboards([Dashboard("Shop", [DashboardPanel("Theirs", "lines", "web")])])
    assert "Shop updated, removing the panel 'Theirs'" in run("dashboard apply FILE", FILE)


@pytest.mark.parametrize(
    ("good", "bad", "message"),
    [
        ('extract=<"took <ms> ms">', "a OR", "dashboard 'Shop': panel 'Slow': query: column 5"),
        ("host=a OR host=b", "(a", "dashboard 'Shop': filter: query: column 1"),
        ("p95(ms)", "slowest(ms)", "panel 'Slow': "),
        ("since: 6h", "since: soon", "dashboard 'Shop': since"),
        ("kind: graph", "kind: pie", "the kind must be one of lines, graph"),
        ("kind: graph", "kind: number", "the kind number cannot group by fields"),
        ("    topics: logs.*, web\n", "", "panel 'Slow': topics"),
        ("top: 5", "top: 51", "at most the top 50"),
        ("top: 5", "tops: 5", "the valid keys are title, kind"),
        ("title: Alerts", "title: ''", "the title of panel 2"),
        ("name: Shop", "name: Fine", "'Fine' is defined 2 times"),
        ("name: Shop", "name: Overview", "give your copy another name"),
    ],
)
def test_an_invalid_file_changes_nothing(run, admin, good, bad, message):
    text = FILE.replace(good, bad) + "- name: Fine\n"
    assert message in " ".join(run("dashboard apply FILE", text, succeeds=False).split())
    assert [dashboard.name for dashboard in admin.list_dashboards()] == ["Overview"]


def test_the_overview_can_be_copied_but_not_deleted(run, admin):
    run("dashboard apply FILE", run("dashboard export Overview").replace("Overview", "Mine"))
    overview, mine = admin.list_dashboards()
    assert mine.panels == overview.panels
    assert "Mine" in run("dashboard list")
    assert "is built in" in run("dashboard delete Overview --yes", succeeds=False)
    assert "dashboard Mine deleted" in run("dashboard delete Mine --yes")
    assert "there is no dashboard 'Mine'" in run("dashboard export Mine", succeeds=False)
