import { expect, test } from "vitest";
import { trendOf } from "../src/groups/trend";
import { escaped } from "../src/text/escapes";
import { bytes, duration, listed, ranges } from "../src/text/numbers";
import { dateTime } from "../src/text/times";

test("quantities are written in readable units", () => {
  expect([999, 1536, 5e9].map(bytes)).toEqual(["999 B", "1.5 kB", "5 GB"]);
  expect([0, 250, 1500, 61_000, 3_601_000, 604_800_000].map(duration)).toEqual([
    "0 s",
    "250 ms",
    "1.5 s",
    "1 min 1 s",
    "1 h",
    "7 d",
  ]);
  expect([listed([1, 2, 3], 2), ranges([7, 0, 1, 2])]).toEqual(["1, 2 and 1 more", "0–2, 7"]);
});

test("a timestamp that is no date is shown as a number", () => {
  expect(dateTime(2n ** 62n)).toBe("4611686018427387904");
});

test("characters that control a terminal or reorder text become visible", () => {
  expect(escaped("\x1b[31m\u202eok\r\n\t\u009b")).toBe("\\x1b[31m\\u202eok\n\t\\x9b");
});

test.each([
  ["growing", [1_000_000, 1_000_010, 1_000_020, 1_000_030]],
  ["shrinking", [800, 900, 600, 300]],
  ["steady", [10, 40, 30, 38]],
  ["caught up", [50, 20, 0]],
  ["unknown", [50]],
])("the trend is %s", (direction, values) => {
  const history = values.map(BigInt);
  expect(trendOf(history, history.at(-1), 10_000).direction).toBe(direction);
});
