import { create } from "@bufbuild/protobuf";
import { SearchCountSchema } from "@millstream/v1/search_service_pb";
import { expect, test } from "vitest";
import { DAY_MS, HOUR_MS } from "../src/text/times";
import { groupVolumes, growthText, totalVolume, volumeOf, weekOf } from "../src/usage/model";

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

test("a burst on the first day counts in the average", () => {
  expect(totalOf(bucket(50, 28), bucket(30, 1), bucket(1, 1)).linesPerDay).toBe(10);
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

test("the total adds up the averages of listed and unlisted groups", () => {
  const old = bucket(168, 7, "old");
  const steady = [72, 48, 24].map((hours) => bucket(hours, 100, "cart"));
  const week = weekOf([old], END_MS);
  const whole = volumeOf([old, ...steady], week);
  for (const listed of [steady, [old, ...steady]]) {
    const total = totalVolume(whole, groupVolumes(listed, week), week);
    expect([total.linesPerDay, total.bytesPerDay]).toEqual([101, 1010]);
    expect(growthText(total.growth)).toBe("−1%");
  }
});

test("the total counts a line once although it is in two groups", () => {
  const counts = [bucket(24, 5, "a"), bucket(24, 5, "b")];
  const week = weekOf(counts, END_MS);
  const whole = volumeOf([bucket(24, 5)], week);
  expect(totalVolume(whole, groupVolumes(counts, week), week).linesPerDay).toBe(5);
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
