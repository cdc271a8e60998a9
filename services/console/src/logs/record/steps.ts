/** Places the lines of one request in time, using the durations that they report. */

import { DURATION, type Line } from "../model/line";

const SECOND_MS = 1000;
/** The fields of Envoy's formats, whose time is the start of the request. */
const TIMED_AT_START = ["bytes_received", "start_time"];

/** The work that a line reports. Without a duration, it is a single moment. */
export interface Step {
  line: Line;
  startMs: number;
  endMs: number;
  hasDuration: boolean;
}

/** Returns a step for each line, in the order in which they finished. `lines` are oldest first. */
export function stepsOf(lines: readonly Line[]): Step[] {
  return lines
    .map((line) => stepOf(line, lines))
    .sort((a, b) => a.endMs - b.endMs || b.startMs - a.startMs);
}

function stepOf(line: Line, lines: readonly Line[]): Step {
  const timeMs = line.timestampMs;
  const ms = Number(line.requested[DURATION]);
  if (Number.isNaN(ms)) return { line, startMs: timeMs, endMs: timeMs, hasDuration: false };
  if (line.fields.some(({ name }) => TIMED_AT_START.includes(name)))
    return { line, startMs: timeMs, endMs: timeMs + ms, hasDuration: true };
  // An access log has whole seconds, and its line is written after the others of that second.
  const last =
    timeMs % SECOND_MS ? line : lines.findLast((other) => other.timestampMs < timeMs + SECOND_MS);
  const endMs = (last ?? line).timestampMs;
  return { line, startMs: endMs - ms, endMs, hasDuration: true };
}

/** The time from the first start to the last end. */
export function extentOf(steps: readonly Step[]): { startMs: number; lengthMs: number } {
  const startMs = Math.min(...steps.map((step) => step.startMs));
  return { startMs, lengthMs: Math.max(...steps.map((step) => step.endMs)) - startMs };
}
