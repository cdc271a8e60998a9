import { create } from "@bufbuild/protobuf";
import { AlertKind, AlertRuleSchema } from "@millstream/v1/alert_service_pb";
import { expect, test } from "vitest";
import { proposedName } from "../src/alerts/rule/proposed_name";
import {
  conditionOf,
  durationInput,
  eventGroupText,
  measureText,
  parseDelay,
  parseDuration,
  valueText,
} from "../src/alerts/wording";

test.each([1_001n, 90_000n, 300_000n, 604_800_000n])("editing keeps a window of %s ms", (ms) => {
  expect(parseDuration(durationInput(ms), "Within")).toBe(ms);
});

test.each(["1h30m", "1.5h", " 1 h 30 min "])("%j is a duration", (text) => {
  expect(parseDuration(text, "Within")).toBe(5_400_000n);
});

test.each(["", "5", "0s", "-5m", "5 months", `${"9".repeat(30)}d`])("%j is no duration", (text) => {
  expect(() => parseDuration(text, "Within")).toThrow("“Within” needs a duration");
});

test.each(["", "0", "0s", "0 min"])("%j turns a delay off", (text) => {
  expect(parseDelay(text, "Fire after")).toBe(0n);
});

test("a delay needs a unit", () => {
  expect(parseDelay("0.5m", "Fire after")).toBe(30_000n);
  expect(() => parseDelay("10", "Fire after")).toThrow("“Fire after” needs a duration");
});

const ERRORS = { kind: AlertKind.THRESHOLD, topics: "@logs", query: "level>=error", statistic: "" };

test.each([
  [{}, "errors"],
  [{ query: "level>=error AND service=checkout" }, "checkout-errors"],
  [{ topics: "logs.shop", query: 'service=shop "Connection refused"' }, "shop-connection-refused"],
  [{ query: "PoolTimeout NOT retry host!=a NOT (a b)" }, "pooltimeout"],
  [{ query: "service=api", statistic: "p95(duration_ms)" }, "api-p95-duration-ms"],
  [{ topics: "logs.cron", query: "", kind: AlertKind.SILENCE }, "cron-silent"],
  [{ kind: AlertKind.NEW_PATTERN }, "new-patterns"],
  [{ topics: "*", query: "日本語 OR b" }, "lines"],
  [{ query: "a".repeat(200) }, "a".repeat(40)],
])("a rule with %j is named %s", (changes, name) => {
  expect(proposedName({ ...ERRORS, ...changes }, [])).toBe(name);
});

test("a proposed name is not taken", () => {
  expect(proposedName(ERRORS, ["errors", "errors-2"])).toBe("errors-3");
});

test("counts are exact, and small statistics keep their digits", () => {
  expect([1234567, 0.00123456, 0].map((value) => valueText(value))).toEqual([
    "1,234,567",
    "0.001235",
    "0",
  ]);
});

test.each([
  [AlertKind.LAG, 120, "2 min"],
  [AlertKind.STUCK, 1, "1 record"],
  [AlertKind.DEAD_LETTERS, 3, "3 dead letters"],
  [AlertKind.HEALTH, 2, "Critical"],
  [AlertKind.THRESHOLD, 2, "2"],
])("the value of a rule of kind %s has its unit", (kind, value, text) => {
  expect(measureText(value, { kind, statistic: "" }).replace(/\s/g, " ")).toBe(text);
});

test("a rule on durations has their unit, and its threshold is not rounded", () => {
  const rule = create(AlertRuleSchema, {
    kind: AlertKind.THRESHOLD,
    statistic: "p95(duration_ms)",
    above: 1234,
    windowMs: 300_000n,
  });
  expect(conditionOf(rule)).toBe("p95(duration_ms) above 1,234\u00a0ms in\u00a05\u00a0min");
  expect(measureText(5191.3, rule)).toBe("5.19 s");
});

test.each([
  ["2ee52bc3c85f9b3c", "Pattern 2ee52bc3c85f9b3c (no sample line could be read)"],
  ["Disk <*> is full", "pattern=Disk <*> is full"],
])("the history explains only a pattern that has no name: %s", (pattern, text) => {
  expect(eventGroupText({ pattern })).toBe(text);
});

test.each([
  ["", "Fewer than 1,000 lines in\u00a05\u00a0min"],
  ["sum(total)", "sum(total) below 1,000 in\u00a05\u00a0min"],
])("a rule for a fall names its side of the threshold: %s", (statistic, text) => {
  const fields = { kind: AlertKind.BELOW, statistic, below: 1000, windowMs: 300_000n };
  expect(conditionOf(create(AlertRuleSchema, fields))).toBe(text);
});

test("a large value keeps the digits that its double lacks", () => {
  expect(valueText(2 ** 53, "9007199254740993")).toBe("9,007,199,254,740,993");
  expect(valueText(2 ** 53 - 1)).toBe("9,007,199,254,740,991");
});
