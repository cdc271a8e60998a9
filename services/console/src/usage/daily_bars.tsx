/** A small chart of the bytes of each day. The last 24 hours stand out. */

import { bytes } from "../text/numbers";

const HEIGHT = 24;
const BAR_HEIGHT_MIN = 1.5;

export function DailyBars({ dailyBytes }: { dailyBytes: readonly number[] }) {
  const peak = Math.max(1, ...dailyBytes);
  const bars = dailyBytes.map((size, day) => {
    const height = size && Math.max(BAR_HEIGHT_MIN, (HEIGHT * size) / peak);
    return `M${day + 0.1} ${HEIGHT}v-${height}h.8V${HEIGHT}z`;
  });
  return (
    <svg
      className="daily-bars"
      role="img"
      viewBox={`0 0 ${dailyBytes.length} ${HEIGHT}`}
      preserveAspectRatio="none"
    >
      <title>{`Each day, oldest first: ${dailyBytes.map(bytes).join(", ")}`}</title>
      <path d={bars.slice(0, -1).join("")} />
      <path d={bars.at(-1)} />
    </svg>
  );
}
