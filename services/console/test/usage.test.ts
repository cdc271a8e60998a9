import { create } from "@bufbuild/protobuf";
import { SearchCountSchema } from "@millstream/v1/search_service_pb";
import { expect, test } from "vitest";
import { DAY_MS, HOUR_MS } from "../src/text/times";
import {
  groupVolumes,
  growthText,
  hasEachLineOnce,
  totalVolume,
  type Volume,
  volumeOf,
  weekOf,
} from "../src/usage/model";
import cases from "./usage_cases.json";

const END_MS = 1_000 * DAY_MS + 12_345;

/** A bucket whose lines have 10 bytes each. */
function bucket(hoursAgo: number, lines: number, service = "") {
  return create(SearchCountSchema, {
    bucketStartMs: BigInt(END_MS - hoursAgo * HOUR_MS),
    count: BigInt(lines),
    statistics: [{ value: 10 * lines }],
    values: [service],
    condition: `service===${service}`,
  });
}

function buckets(dailyBytes: number[]) {
  return dailyBytes.map((size, day) => bucket(24 * (dailyBytes.length - day), size / 10));
}

function storedWeek(days: number) {
  return weekOf([bucket(24 * (Math.floor(days) + 1), 1)], END_MS);
}

function figuresOf({ linesPerDay, bytesPerDay, growth }: Volume) {
  if (growth === Infinity) return [linesPerDay, bytesPerDay, "new"];
  return [linesPerDay, bytesPerDay, growth === undefined ? null : Number(growth.toFixed(3))];
}

function totalOf(...counts: ReturnType<typeof bucket>[]) {
  return volumeOf(counts, weekOf(counts, END_MS));
}

test("the week's average includes its days without lines, and no earlier lines", () => {
  expect(totalOf(bucket(180, 999), bucket(160, 60), bucket(24, 5), bucket(1, 5))).toEqual({
    sizeBytes: 700,
    linesPerDay: 10,
    bytesPerDay: 100,
    dailyLines: [60, 0, 0, 0, 0, 0, 10],
    dailyBytes: [600, 0, 0, 0, 0, 0, 100],
    usualBytes: 100,
    growth: 1,
  });
});

test.each([
  [5, 5, undefined],
  [36, 24, undefined],
  [60, 24, 1],
  [160, 24, 1],
])("after %i hours, a line per hour gives %i lines per day", (hours, linesPerDay, growth) => {
  const counts = Array.from({ length: hours }, (_, index) => bucket(index + 1, 1));
  expect(totalOf(...counts)).toMatchObject({ linesPerDay, growth });
});

test("groups give the totals unless they overlap", () => {
  const day = [bucket(24, 2, "cart"), bucket(24, 3, "auth")];
  const withTotal = (bucketTotal: bigint) => day.map((group) => ({ ...group, bucketTotal }));
  expect(hasEachLineOnce([...withTotal(5n), { ...bucket(48, 1), bucketTotal: 1n }])).toBe(true);
  expect(hasEachLineOnce(withTotal(4n))).toBe(false);
});

test("topics without lines have no volume", () => {
  expect(totalOf()).toMatchObject({ linesPerDay: 0, bytesPerDay: 0, growth: undefined });
});

test("groups are sorted by size, and are averaged from their own first line", () => {
  const counts = [
    bucket(72, 3, "gone"),
    bucket(72, 1, "cart"),
    bucket(48, 2, "cart"),
    bucket(24, 8, "cart"),
    bucket(24, 6, "fresh"),
  ];
  expect(groupVolumes(counts, weekOf(counts, END_MS))).toMatchObject([
    { value: "cart", condition: "service===cart", linesPerDay: 5, growth: 4 },
    { value: "fresh", linesPerDay: 6, growth: Infinity },
    { value: "gone", linesPerDay: 1, growth: 0 },
  ]);
});

test.each(cases.groups)("the average and the growth of a group: $name", (one) => {
  const volume = volumeOf(buckets(one.dailyBytes), storedWeek(one.storedDays));
  expect(figuresOf(volume)).toEqual([one.bytesPerDay / 10, one.bytesPerDay, one.growth]);
});

test.each(cases.totals)("the total agrees with the averages of its parts: $name", (one) => {
  const week = storedWeek(7);
  const groups = one.groups.map((dailyBytes) => volumeOf(buckets(dailyBytes), week));
  const total = totalVolume(volumeOf(buckets(one.whole), week), groups, week);
  expect(figuresOf(total)).toEqual([one.bytesPerDay / 10, one.bytesPerDay, one.growth]);
});

test.each([
  [undefined, "–"],
  [Infinity, "new"],
  [12.4, "×12"],
  [2.5, "×2.5"],
  [1.5, "+50%"],
  [1.004, "0%"],
  [0.75, "−25%"],
  [0.001, "−100%"],
  [0, "−100%"],
])("a growth of %s is shown as %s", (growth, text) => {
  expect(growthText(growth)).toBe(text);
});
