"""The file of ``millstream dashboard apply`` and ``millstream dashboard export``."""

from typing import Annotated, Self

from msgspec import Meta

from millstream import Dashboard, DashboardPanel
from millstream_server.cli.commands.alerts.rule_file import listed_names
from millstream_server.cli.invocation.yaml_file import YamlMapping

_Names = str | tuple[str, ...]


class DeclaredPanel(YamlMapping, frozen=True):
    """A panel. Its search has the keys of an alert rule."""

    title: str
    kind: str
    topics: _Names = ""
    query: str = ""
    stats: str = ""
    by: _Names = ""
    top: Annotated[int, Meta(ge=0, lt=2**31)] = 0
    columns: _Names = ""
    only_new: bool = False
    new_since: str = ""
    problems: bool = False

    @classmethod
    def of(cls, panel: DashboardPanel) -> Self:
        """Return the declaration that resolves to a panel."""
        return cls(
            panel.title,
            panel.kind,
            _spelled(tuple(panel.topics)),
            panel.query,
            panel.statistic,
            _spelled(tuple(panel.group_by)),
            panel.top,
            _spelled(tuple(panel.columns)),
            panel.only_new,
            str(panel.new_since),
            panel.problems,
        )

    def resolved(self) -> DashboardPanel:
        """Return the panel."""
        return DashboardPanel(
            self.title,
            self.kind,
            listed_names(self.topics),
            self.query,
            statistic=self.stats.strip(),
            group_by=listed_names(self.by),
            top=self.top,
            columns=listed_names(self.columns),
            only_new=self.only_new,
            new_since=self.new_since,
            problems=self.problems,
        )


class DeclaredDashboard(YamlMapping, frozen=True):
    """A dashboard."""

    name: str
    since: str = ""
    filter: str = ""
    panels: tuple[DeclaredPanel, ...] = ()

    @classmethod
    def of(cls, dashboard: Dashboard) -> Self:
        """Return the declaration that resolves to a dashboard."""
        panels = tuple(map(DeclaredPanel.of, dashboard.panels))
        return cls(dashboard.name, str(dashboard.since), dashboard.filter, panels)

    def resolved(self) -> Dashboard:
        """Return the dashboard."""
        panels = [panel.resolved() for panel in self.panels]
        return Dashboard(self.name, panels, since=self.since, filter=self.filter)


class DashboardFile(YamlMapping, frozen=True):
    """Dashboards."""

    dashboards: tuple[DeclaredDashboard, ...] = ()


def _spelled(names: tuple[str, ...]) -> _Names:
    """Return one text, unless a name has a comma or a space that the text would lose."""
    text = ", ".join(names)
    return text if listed_names(text) == names else names
