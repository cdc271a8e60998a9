/** The figures of the groups over time. A click leads to the lines of a point. */

import { navigate, type Params } from "../../route";
import { escaped } from "../../text/escapes";
import { compact, counted, decimal, duration } from "../../text/numbers";
import { intervalStart } from "../../text/times";
import { Chart } from "../../ui/chart";
import { PageNotice } from "../../ui/notices";
import type { Axis } from "../model/buckets";
import { periodParams, type Spec, zoomParams } from "../model/spec";
import { changeSearch } from "../navigation";
import type { Graph } from "./series";
import { isCount, statisticLabel, unitOf } from "./statistics";
import { durationIn } from "./units";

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
  const unit = unitOf(statistic);

  /** The first and the last bucket may reach beyond the searched time. */
  function showLines(startMs: number, condition = "") {
    const fromMs = pinned.since ? Date.parse(pinned.since) : -Infinity;
    const toMs = pinned.until ? Date.parse(pinned.until) : Infinity;
    const endMs = Math.min(intervalStart(startMs, axis.intervalMs, 1), toMs);
    navigate(hrefOf(condition, periodParams(Math.max(startMs, fromMs), endMs)));
  }

  return (
    <>
      {distantLines > 0 && (
        <PageNotice
          tone="warning"
          text={`The graph omits ${counted(distantLines, "line")} with a time far from this range. The table includes all lines.`}
        />
      )}
      <Chart
        label={chartTitle(statistic, axis)}
        timesMs={timesMs}
        series={series}
        barMs={isCount(statistic) ? axis.intervalMs : undefined}
        dotted={!isCount(statistic)}
        format={(value) => durationIn(unit, value) ?? decimal(value)}
        formatTick={(value) => durationIn(unit, value) ?? compact(value)}
        height={height}
        onSelect={(fromMs, toMs) => changeSearch(zoomParams(fromMs, toMs))}
        onPick={(point) =>
          showLines(timesMs[point.index] ?? axis.firstMs, series[point.series ?? -1]?.condition)
        }
      />
    </>
  );
}
