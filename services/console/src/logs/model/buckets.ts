/** The numbers of hits in equal periods of time, for each class of levels. */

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
  intervalMs: number;
  /** A local midnight, at which a bucket begins. */
  originMs: number;
  firstMs: number;
  length: number;
}

/** Divides a period into buckets of a round length. */
export function axisOf(fromMs: number, toMs: number, bucketsMax: number): Axis {
  const shortest = Math.max(1, toMs - fromMs) / bucketsMax;
  const intervalMs = INTERVALS_MS.find((ms) => ms >= shortest) ?? Math.ceil(shortest / DAY) * DAY;
  const originMs = new Date(fromMs).setHours(0, 0, 0, 0) || 0;
  const firstMs = fromMs - ((fromMs - originMs) % intervalMs);
  const length = Math.max(1, Math.ceil((toMs - firstMs) / intervalMs));
  return { intervalMs, originMs, firstMs, length };
}

export class Buckets {
  readonly intervalMs: number;
  readonly originMs: number;
  #firstMs: number;
  readonly #counts: Record<LevelClass, number[]>;

  constructor(fromMs: number, toMs: number) {
    const { intervalMs, originMs, firstMs, length } = axisOf(fromMs, toMs, BUCKETS_MAX);
    this.intervalMs = intervalMs;
    this.originMs = originMs;
    this.#firstMs = firstMs;
    const zeros = () => Array<number>(length).fill(0);
    this.#counts = {
      error: zeros(),
      warning: zeros(),
      info: zeros(),
      debug: zeros(),
      other: zeros(),
    };
  }

  /** A time outside the buckets, such as that of a sender with a wrong clock, counts towards the
   * nearest bucket. */
  add(timeMs: number, level: LevelClass, count: number): void {
    const counts = this.#counts[level];
    const index = Math.floor((timeMs - this.#firstMs) / this.intervalMs);
    const nearest = Math.max(0, Math.min(counts.length - 1, index));
    counts[nearest] = (counts[nearest] ?? 0) + count;
  }

  /** Drops the oldest buckets and adds new ones, until the last bucket includes `nowMs`. */
  slideTo(nowMs: number): void {
    const { length } = this.#counts.error;
    const steps = Math.floor((nowMs - this.#firstMs) / this.intervalMs) + 1 - length;
    if (steps <= 0) return;
    this.#firstMs += steps * this.intervalMs;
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
      intervalMs: this.intervalMs,
      timesMs: this.#counts.error.map((_, index) => this.#firstMs + index * this.intervalMs),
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
