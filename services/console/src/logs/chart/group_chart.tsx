/** The figures of the groups over time. A click leads to the lines of a point. */

import { navigate, type Params } from "../../route";
import { escaped } from "../../text/escapes";
import { counted, decimal, duration } from "../../text/numbers";
import { Chart } from "../../ui/chart";
import { Notice } from "../../ui/states";
import type { Axis } from "../model/buckets";
import { periodParams, type Spec, zoomParams } from "../model/spec";
import { changeSearch } from "../navigation";
import type { Graph } from "./series";
import { isCount, statisticLabel } from "./statistics";

interface Props {
  graph: Graph;
  axis: Axis;
  /** The search, with a fixed time range. */
  pinned: Spec;
  statistic: string;
  height: number;
  /** Returns the address of the lines of a group in a period. */
  hrefOf: (condition: string, period: Params) => string;
}

export function chartTitle(statistic: string, axis: Axis): string {
  return `${escaped(statisticLabel(statistic)) || "Lines"} per ${duration(axis.intervalMs)}`;
}

export function GroupChart({ graph, axis, pinned, statistic, height, hrefOf }: Props) {
  const { timesMs, series, distantLines } = graph;

  /** The first and the last bucket may reach beyond the searched time. */
  function showLines(startMs: number, condition = "") {
    const fromMs = pinned.since ? Date.parse(pinned.since) : -Infinity;
    const toMs = pinned.until ? Date.parse(pinned.until) : Infinity;
    const endMs = Math.min(startMs + axis.intervalMs, toMs);
    navigate(hrefOf(condition, periodParams(Math.max(startMs, fromMs), endMs)));
  }

  return (
    <>
      {distantLines > 0 && (
        <Notice tone="warning">
          The graph omits {counted(distantLines, "line")} with a time far from this range. The table
          includes all lines.
        </Notice>
      )}
      <Chart
        label={chartTitle(statistic, axis)}
        timesMs={timesMs}
        series={series}
        barMs={isCount(statistic) ? axis.intervalMs : undefined}
        dotted={!isCount(statistic)}
        format={decimal}
        height={height}
        onSelect={(fromMs, toMs) => changeSearch(zoomParams(fromMs, toMs))}
        onPick={(point) =>
          showLines(timesMs[point.index] ?? axis.firstMs, series[point.series ?? -1]?.condition)
        }
      />
    </>
  );
}
