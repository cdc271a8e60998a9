/** Converts between a panel and a search of the logs page. */

import { create } from "@bufbuild/protobuf";
import {
  type DashboardPanel,
  DashboardPanelSchema,
  DashboardPanelKind as Kind,
} from "@millstream/v1/dashboard_service_pb";
import { statisticLabel } from "../../logs/chart/statistics";
import { DEFAULT_COLUMNS } from "../../logs/model/columns";
import { ROUTE } from "../../logs/model/line";
import { ageMs, type Spec } from "../../logs/model/spec";
import {
  GRAPH_TOP_MAX,
  joinNames,
  listsPatterns,
  namesParam,
  type View,
  viewOf,
} from "../../logs/model/view";
import type { Params } from "../../route";

export const TITLE_LENGTH_MAX = 100;
const TABS: Partial<Record<Kind, View["tab"]>> = {
  [Kind.GRAPH]: "chart",
  [Kind.TABLE]: "chart",
  [Kind.NUMBER]: "chart",
  [Kind.ROUTES]: "chart",
  [Kind.PATTERNS]: "patterns",
};

/** Returns the parameters with which the logs page shows a result in the form of a panel. */
export function formParams(panel: DashboardPanel): Record<string, string> {
  const tab = panel.problems ? "problems" : (TABS[panel.kind] ?? "");
  return {
    tab,
    as: tab === "chart" && panel.kind !== Kind.GRAPH ? "table" : "",
    stat: panel.statistic,
    by: panel.kind === Kind.ROUTES ? ROUTE : joinNames(panel.groupBy),
    top: panel.top ? String(panel.top) : "",
    columns: panel.columns.length ? namesParam(panel.columns, DEFAULT_COLUMNS) : "",
    only: panel.onlyNew ? "new" : "",
    new: panel.newSince,
  };
}

export function viewOfPanel(panel: DashboardPanel): View {
  return viewOf(new URLSearchParams(Object.entries(formParams(panel)).filter(([, text]) => text)));
}

/** Returns the kinds of panel that can show a view, beginning with the most similar one. */
export function kindsFor({ tab, asTable, groupBy }: View): [Kind, ...Kind[]] {
  if (listsPatterns({ tab })) return [Kind.PATTERNS];
  if (tab === "lines") return [Kind.LINES, Kind.NUMBER];
  const forTable = groupBy.length ? Kind.TABLE : Kind.NUMBER;
  return asTable ? [forTable, Kind.GRAPH] : [Kind.GRAPH, forTable];
}

/** Returns a panel with a suggested title. */
export function panelOf({ topics, query }: Spec, view: View, kind: Kind): DashboardPanel {
  const panel = create(DashboardPanelSchema, { kind, topics, query });
  if (view.tab === "chart") {
    panel.statistic = view.statistic;
    panel.groupBy = view.groupBy;
    panel.top = view.groupBy.length ? Math.min(view.top, GRAPH_TOP_MAX) : 0;
  } else if (kind === Kind.PATTERNS) {
    panel.problems = view.tab === "problems";
    panel.onlyNew = view.onlyNew;
    panel.newSince = ageMs(view.newSince) ? view.newSince : "";
  } else if (kind === Kind.LINES && namesParam(view.columns, DEFAULT_COLUMNS)) {
    panel.columns = view.columns;
  }
  panel.title = suggestedTitle(panel);
  return panel;
}

function suggestedTitle(panel: DashboardPanel) {
  const { kind, statistic, groupBy, onlyNew, problems, query, topics } = panel;
  const all = problems ? "Problems" : "Patterns";
  const patterns = onlyNew ? `New ${all.toLowerCase()}` : all;
  const lines = kind === Kind.LINES ? "Newest lines" : "Lines";
  const subject = kind === Kind.PATTERNS ? patterns : statisticLabel(statistic) || lines;
  const ungrouped = kind === Kind.GRAPH ? " over time" : "";
  const groups = groupBy.length ? ` by ${groupBy.join(", ")}` : ungrouped;
  const scope = query || topics.filter((entry) => entry !== "*").join(", ");
  const title = `${subject}${groups}${scope && `: ${scope}`}`.replace(/[\s\p{C}]+/gu, " ");
  return [...title].slice(0, TITLE_LENGTH_MAX).join("").trim();
}

/** Returns the parameters that select the lines of a search. */
export function searchParams({ topics, query }: Spec): Params {
  return { topics: topics.join(","), q: query };
}

/** Identifies each panel by its content, which stays valid while others add and move panels. */
export function panelKeys(panels: readonly DashboardPanel[]): string[] {
  const texts = panels.map((panel) => JSON.stringify(panel));
  return texts.map((text, at) => text + texts.slice(0, at).filter((one) => one === text).length);
}
