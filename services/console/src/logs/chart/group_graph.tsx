/** The figures of the groups over time, with a table as the legend. */

import type { SearchCount } from "@millstream/v1/search_service_pb";
import { useMemo } from "react";
import { navigate } from "../../route";
import { escaped } from "../../text/escapes";
import { count, counted, decimal, duration } from "../../text/numbers";
import { Chart, Swatch } from "../../ui/chart";
import { PHONE_WIDTH, useIsNarrow } from "../../ui/screen";
import { Notice } from "../../ui/states";
import { type Column, Table } from "../../ui/table";
import type { Axis } from "../model/buckets";
import { periodParams, rangeParams, zoomParams } from "../model/spec";
import type { View } from "../model/view";
import { changeSearch, linesHref } from "../navigation";
import { exclusionColumn } from "../results/exclusion";
import type { RunningSearch } from "../search/use_search";
import { type GroupSeries, graphOf } from "./series";

const HEIGHT = 300;
const PHONE_HEIGHT = 210;

interface Props {
  groups: readonly SearchCount[];
  axis: Axis;
  search: RunningSearch;
  query: string;
  view: View;
}

export function GroupGraph({ groups, axis, search, query, view: { groupBy, statistic } }: Props) {
  // biome-ignore lint/correctness/useExhaustiveDependencies: other fields yield other groups.
  const { timesMs, series, distantLines } = useMemo(() => graphOf(groups, axis, groupBy), [groups]);
  const height = useIsNarrow(PHONE_WIDTH) ? PHONE_HEIGHT : HEIGHT;
  const pinned = search.pinned();
  const title = `${escaped(statistic) || "Lines"} per ${duration(axis.intervalMs)}`;

  /** The first and the last bucket may reach beyond the searched time. */
  function showLines(startMs: number, condition = "") {
    const { fromMs = -Infinity } = search.period;
    const endMs = Math.min(
      startMs + axis.intervalMs,
      pinned.until ? Date.parse(pinned.until) : Infinity,
    );
    navigate(linesHref(query, condition, periodParams(Math.max(startMs, fromMs), endMs)));
  }

  const extreme = (title: string, key: "lowest" | "highest"): Column<GroupSeries> => ({
    title,
    numeric: true,
    minor: key === "lowest",
    sortKey: (row) => row[key],
    cell: (row) => decimal(row[key]),
  });
  const columns: Column<GroupSeries>[] = [
    {
      title: escaped(groupBy.join(" · ")) || "Group",
      sortKey: ({ name }) => name,
      cell: ({ name, color, condition }) => (
        <a href={linesHref(query, condition, rangeParams(pinned))}>
          <Swatch color={color} />
          <code>{name}</code>
        </a>
      ),
    },
    ...(statistic ? [extreme("Lowest", "lowest")] : []),
    extreme("Peak", "highest"),
    {
      title: "Lines",
      numeric: true,
      sortKey: ({ lines }) => lines,
      cell: ({ lines }) => count(lines),
    },
    exclusionColumn("group"),
  ];
  return (
    <>
      {distantLines > 0 && (
        <Notice tone="warning">
          The graph omits {counted(distantLines, "line")} with a time far from this range. The table
          includes all lines.
        </Notice>
      )}
      <header>
        <h2>{title}</h2>
        <span className="muted minor">click for the lines · drag to zoom</span>
      </header>
      <Chart
        label={title}
        timesMs={timesMs}
        series={series}
        barMs={statistic ? undefined : axis.intervalMs}
        dotted={Boolean(statistic)}
        format={decimal}
        height={height}
        onSelect={(fromMs, toMs) => changeSearch(zoomParams(fromMs, toMs))}
        onPick={(point) =>
          showLines(timesMs[point.index] ?? axis.firstMs, series[point.series ?? -1]?.condition)
        }
      />
      <Table
        name="groups"
        columns={columns}
        rows={series}
        rowKey={({ condition }) => condition}
        empty="No lines were counted."
      />
    </>
  );
}
