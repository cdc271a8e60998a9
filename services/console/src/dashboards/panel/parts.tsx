/** Shows what a search of a panel has found. Everything links to its lines. */

import type { SearchCount } from "@millstream/v1/search_service_pb";
import { type CSSProperties, useMemo } from "react";
import { GroupChart } from "../../logs/chart/group_chart";
import { GroupTable } from "../../logs/chart/group_table";
import { type GroupSeries, graphOf } from "../../logs/chart/series";
import { countsRequests, figureWriter, statisticLabel } from "../../logs/chart/statistics";
import type { Axis } from "../../logs/model/buckets";
import { columnWidth, DEFAULT_COLUMNS, shownColumns } from "../../logs/model/columns";
import type { Line } from "../../logs/model/line";
import { narrowed } from "../../logs/model/query";
import { rangeParams, type Spec } from "../../logs/model/spec";
import { namesParam, type View } from "../../logs/model/view";
import { patternColumns } from "../../logs/patterns/columns";
import { problemColumns } from "../../logs/patterns/problem_columns";
import { LineRow } from "../../logs/record/line_row";
import { href, navigate, type Params } from "../../route";
import { escaped } from "../../text/escapes";
import { count, counted, duration, UNKNOWN } from "../../text/numbers";
import { day } from "../../text/times";
import { Swatch } from "../../ui/chart";
import { PageNotice } from "../../ui/notices";
import { Table } from "../../ui/table";
import { Palette } from "../model/palette";
import { searchParams } from "../model/panel";
import type { Part, RequestTotals } from "./use_result";

const GRAPH_HEIGHT = 190;
const palette = new Palette();

/** Returns the address of a search on the logs page. */
export function logsHref(spec: Spec, changes: Params = {}): string {
  return href("logs", "", { ...searchParams(spec), ...rangeParams(spec), ...changes });
}

function groupHref(spec: Spec, condition: string, more?: Params): string {
  return logsHref(spec, { q: narrowed(spec.query, condition), ...more });
}

interface Search {
  spec: Spec;
  view: View;
}

/** `name` distinguishes the table from the others on the page. */
export function PartView({ part, name }: { part: Part; name: string }) {
  const { spec, view } = part;
  if ("lines" in part) return <Lines {...part} />;
  if ("patterns" in part) {
    const { patterns, summary, recentMs } = part;
    const [columns, noun] = summary.hasProblems
      ? [problemColumns, "problem"]
      : [patternColumns, "pattern"];
    return (
      <div className="patterns">
        <Table
          name={name}
          columns={columns(summary, (params) => logsHref(spec, params))}
          rows={patterns}
          rowKey={({ query }) => query}
          empty=""
        />
        {summary.omittedPatterns > 0 && (
          <p className="remark">
            The search has {counted(summary.omittedPatterns, `more ${noun}`)}.
          </p>
        )}
        <PageNotice tone="note" text={`New means within the last ${duration(recentMs)}.`} />
      </div>
    );
  }
  if (!view.asTable) return <Graph {...part} />;
  return (
    <div className="groups">
      <GroupTable
        name={name}
        groups={part.groups}
        view={view}
        hrefOf={(condition, more) => groupHref(spec, condition, more)}
      />
    </div>
  );
}

/** Without a `group`, no line has matched. */
export function Figure(props: Search & { group?: SearchCount; isIncomplete: boolean }) {
  const { spec, view, group, isIncomplete } = props;
  let text = group ? count(group.count) : "0";
  if (view.statistic) text = group ? figureWriter([group], view.statistic)(group) : UNKNOWN;
  else if (isIncomplete) text = group ? `≥ ${text}` : "Unknown";
  return (
    <a className="panel-number" href={logsHref(spec)}>
      <b>{text}</b>{" "}
      <small>
        {countsRequests(view.statistic)
          ? "requests"
          : escaped(statisticLabel(view.statistic)) || "lines"}
      </small>
    </a>
  );
}

function Graph(props: Search & { groups: SearchCount[]; axis: Axis; requests?: RequestTotals }) {
  const { spec, view, groups, axis, requests } = props;
  const { groupBy, statistic } = view;
  const write = figureWriter([], statistic);
  const legendOf = ({ condition, lines, highest }: GroupSeries) => {
    const whole = requests?.byGroup.find((group) => group.condition === condition);
    if (whole) return write(whole);
    return statistic ? `peak ${highest?.text ?? UNKNOWN}` : count(lines);
  };
  const graph = useMemo(() => {
    const { series, ...rest } = graphOf(groups, axis, { groupBy, statistic });
    return { ...rest, series: palette.recolored(series) };
  }, [groups, axis, groupBy, statistic]);
  return (
    <>
      <GroupChart
        graph={graph}
        axis={axis}
        pinned={spec}
        statistic={statistic}
        height={GRAPH_HEIGHT}
        hrefOf={(condition, range) => groupHref(spec, condition, range)}
      />
      <div className="panel-legend">
        {graph.series.map((series) => (
          <a key={series.condition} href={groupHref(spec, series.condition)}>
            <Swatch color={series.color} /> <span>{series.name}</span> <b>{legendOf(series)}</b>
          </a>
        ))}
        <span className="muted">per {duration(axis.intervalMs)}</span>
      </div>
      {requests?.all && graph.series.length > 1 && (
        <p className="remark">
          The total is <b>{write(requests.all)}</b>. A request counts in each group that has one of
          its lines.
        </p>
      )}
    </>
  );
}

function Lines({ spec, view, lines }: Search & { lines: Line[] }) {
  const columns = shownColumns(view.columns, lines);
  // A panel has no header, so a cell begins with `name=`.
  const labelWidth = (name: string) => (DEFAULT_COLUMNS.includes(name) ? 0 : name.length + 1);
  const widths = columns.map((name) => `${labelWidth(name) + columnWidth(lines, name) + 0.2}ch`);
  const showsDay = lines.some((line) => day(line.timestampMs) !== day(Date.now()));
  const shown = namesParam(view.columns, DEFAULT_COLUMNS);
  return (
    <ol
      aria-label="Lines, newest first"
      style={{ "--columns": ["auto", ...widths].join(" ") } as CSSProperties}
    >
      {lines.map((line) => (
        <li key={line.id}>
          <LineRow
            line={line}
            columns={columns}
            showsDay={showsDay}
            isOpen={false}
            onToggle={() => navigate(logsHref(spec, { open: line.id, columns: shown }))}
          />
        </li>
      ))}
    </ol>
  );
}
