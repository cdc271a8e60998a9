import { expect, test } from "vitest";
import { escaped } from "../src/text/escapes";
import { bytes, duration, listed, ranges, sampledDuration } from "../src/text/numbers";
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

test("a sampled time is shown in whole seconds", () => {
  expect([undefined, 0n, 1n, 1718n].map(sampledDuration)).toEqual(["–", "0 s", "1 s", "2 s"]);
});
