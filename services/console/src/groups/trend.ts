/** Decides whether the lag of a group grows or shrinks. */

export interface Trend {
  direction: "growing" | "shrinking" | "steady" | "caught up" | "unknown";
  /** Records per second by which the lag changes. */
  perSecond: number;
}

// Lag rises between commits and falls with each commit, so the trend compares the lowest values of
// the two halves of this many samples.
const SAMPLES = 12;
const CHANGE_MIN = 0.05;

export function trendOf(
  history: readonly bigint[],
  lag: bigint | undefined,
  intervalMs: number,
): Trend {
  if (lag === 0n) return { direction: "caught up", perSecond: 0 };
  const recent = history.slice(-SAMPLES).map(Number);
  const half = Math.floor(recent.length / 2);
  if (lag === undefined || !half) return { direction: "unknown", perSecond: 0 };
  const before = Math.min(...recent.slice(-2 * half, -half));
  const after = Math.min(...recent.slice(-half));
  const perSecond = ((after - before) * 1000) / (half * intervalMs);
  // A lag that changes in every sample has a direction, however large it already is.
  const steps = recent.slice(1).map((value, index) => Math.sign(value - (recent[index] ?? 0)));
  const isMonotonic = steps.every((step) => step && step === steps[0]);
  if (!isMonotonic && Math.abs(after - before) <= CHANGE_MIN * before)
    return { direction: "steady", perSecond: 0 };
  return { direction: perSecond > 0 ? "growing" : "shrinking", perSecond };
}
