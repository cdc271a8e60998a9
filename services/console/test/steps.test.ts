import { expect, test } from "vitest";
import { extentOf, stepsOf } from "../src/logs/record/steps";
import { jsonLineOf } from "./records";

const at = (timestampMs: number, ms?: string, fields = {}) =>
  Object.assign(jsonLineOf(JSON.stringify(fields)), {
    timestampMs,
    requested: ms ? { "@duration_ms": ms } : {},
  });

test("an access line with whole seconds spans its request, and follows the application's lines", () => {
  const lines = [at(50_600), at(52_000, "1693"), at(52_244)];
  const steps = stepsOf(lines);
  expect(steps.map(({ line }) => line.timestampMs)).toEqual([50_600, 52_244, 52_000]);
  expect(extentOf(steps)).toEqual({ startMs: 50_551, lengthMs: 1693 });
});

test("the duration of Envoy's line begins at its time", () => {
  const steps = stepsOf([at(1010, "90", { bytes_received: 0 }), at(1050)]);
  expect(extentOf(steps)).toEqual({ startMs: 1010, lengthMs: 90 });
});
