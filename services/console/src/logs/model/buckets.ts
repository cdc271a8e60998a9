/** The numbers of hits in periods of the local clock, for each class of levels. */

import { intervalNumber, intervalStart } from "../../text/times";
import { CLASSES, type LevelClass } from "./levels";

const BUCKETS_MAX = 130;
const [SECOND, MINUTE, HOUR, DAY] = [1e3, 6e4, 36e5, 864e5];
const INTERVALS_MS = [
  ...[1, 2, 5, 10, 20, 50, 100, 200, 500],
  ...[1, 2, 5, 10, 15, 30].map((count) => count * SECOND),
  ...[1, 2, 5, 10, 15, 30].map((count) => count * MINUTE),
  ...[1, 2, 3, 6, 12].map((count) => count * HOUR),
];

export interface Axis {
  /** A bucket is shorter or longer if the clock changes during it. */
  intervalMs: number;
  firstMs: number;
  length: number;
}

/** Divides a period into buckets of a round length. */
export function axisOf(fromMs: number, toMs: number, bucketsMax: number): Axis {
  const shortest = Math.max(1, toMs - fromMs) / bucketsMax;
  const intervalMs = INTERVALS_MS.find((ms) => ms >= shortest) ?? Math.ceil(shortest / DAY) * DAY;
  const firstMs = intervalStart(fromMs, intervalMs);
  const length = Math.max(1, intervalNumber(firstMs, intervalMs, Math.ceil(toMs) - 1) + 1);
  return { intervalMs, firstMs, length };
}

/** Returns the index of the bucket that contains a time. It may lie outside the axis. */
export function bucketIndex({ firstMs, intervalMs }: Axis, timeMs: number): number {
  return intervalNumber(firstMs, intervalMs, timeMs);
}

export function bucketStart({ firstMs, intervalMs }: Axis, index: number): number {
  return intervalStart(firstMs, intervalMs, index);
}

export class Buckets {
  #axis: Axis;
  readonly #counts: Record<LevelClass, number[]>;

  constructor(fromMs: number, toMs: number) {
    this.#axis = axisOf(fromMs, toMs, BUCKETS_MAX);
    const zeros = () => Array<number>(this.#axis.length).fill(0);
    this.#counts = {
      error: zeros(),
      warning: zeros(),
      info: zeros(),
      debug: zeros(),
      other: zeros(),
    };
  }

  get axis(): Axis {
    return this.#axis;
  }

  /** A time outside the buckets, such as that of a sender with a wrong clock, counts towards the
   * nearest bucket. */
  add(timeMs: number, level: LevelClass, count: number): void {
    const counts = this.#counts[level];
    const index = bucketIndex(this.#axis, timeMs);
    const nearest = Math.max(0, Math.min(counts.length - 1, index));
    counts[nearest] = (counts[nearest] ?? 0) + count;
  }

  /** Drops the oldest buckets and adds new ones, until the last bucket includes `nowMs`. */
  slideTo(nowMs: number): void {
    const steps = bucketIndex(this.#axis, nowMs) + 1 - this.#axis.length;
    if (steps <= 0) return;
    this.#axis = { ...this.#axis, firstMs: bucketStart(this.#axis, steps) };
    for (const counts of Object.values(this.#counts)) {
      counts.push(...counts.splice(0, steps).fill(0));
    }
  }

  picture(): Picture {
    const series = CLASSES.map(({ name }) => {
      const values = [...this.#counts[name]];
      return { name, color: `level-${name}`, values, total: values.reduce((a, b) => a + b) };
    });
    return {
      intervalMs: this.#axis.intervalMs,
      timesMs: this.#counts.error.map((_, index) => bucketStart(this.#axis, index)),
      series: series.filter((one) => one.total),
      total: series.reduce((total, one) => total + one.total, 0),
    };
  }
}

export interface Picture {
  intervalMs: number;
  timesMs: number[];
  series: { name: LevelClass; color: string; values: number[]; total: number }[];
  total: number;
}
