/** Decides whether the lag of a group grows or shrinks. */

export interface Trend {
  direction: "growing" | "shrinking" | "steady" | "caught up" | "unknown";
  /** Records per second by which the lag changes. */
  perSecond: number;
}

// Lag rises between commits and falls with each commit. It therefore has a direction only if the
// values in the two halves of this many samples do not overlap.
const SAMPLES = 12;

export function trendOf(
  history: readonly bigint[],
  lag: bigint | undefined,
  intervalMs: number,
): Trend {
  if (lag === 0n) return { direction: "caught up", perSecond: 0 };
  const recent = history.slice(-SAMPLES).map(Number);
  const half = Math.floor(recent.length / 2);
  if (lag === undefined || !half) return { direction: "unknown", perSecond: 0 };
  const [before, after] = [recent.slice(-2 * half, -half), recent.slice(-half)];
  const perSecond = ((Math.min(...after) - Math.min(...before)) * 1000) / (half * intervalMs);
  if (Math.min(...after) > Math.max(...before)) return { direction: "growing", perSecond };
  if (Math.max(...after) < Math.min(...before)) return { direction: "shrinking", perSecond };
  return { direction: "steady", perSecond: 0 };
}
