/** A small histogram of the lines of a pattern. The recent period is shaded. */

import type { LogPattern, PatternSummary } from "@millstream/v1/search_patterns_pb";
import { counted, duration } from "../../text/numbers";
import { classOf } from "../model/levels";

const HEIGHT = 24;
// A single line must not look like a burst.
const SCALE_MIN = 4;
const BAR_HEIGHT_MIN = 2;

export function Trend({ pattern, summary }: { pattern: LogPattern; summary: PatternSummary }) {
  const { trendStartMs, trendIntervalMs, newSinceMs } = summary;
  const counts = pattern.trend.map(Number);
  const peak = Math.max(1, ...counts);
  const bars = counts.map((lines, index) =>
    lines
      ? `M${index} ${HEIGHT}v-${Math.max(BAR_HEIGHT_MIN, (HEIGHT * lines) / Math.max(peak, SCALE_MIN))}h.85V${HEIGHT}z`
      : "",
  );
  return (
    <svg
      className="pattern-trend"
      role="img"
      viewBox={`0 0 ${counts.length} ${HEIGHT}`}
      preserveAspectRatio="none"
    >
      <title>{`Up to ${counted(peak, "line")} in ${duration(trendIntervalMs)}`}</title>
      {newSinceMs !== undefined && (
        <rect
          x={Math.max(0, Number(newSinceMs - trendStartMs) / Number(trendIntervalMs))}
          width={counts.length}
          height={HEIGHT}
        />
      )}
      <path d={bars.join("")} fill={`var(--level-${classOf(pattern.level)})`} />
    </svg>
  );
}
