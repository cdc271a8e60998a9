import { create } from "@bufbuild/protobuf";
import {
  type SearchCount,
  SearchRequestSchema,
  SearchResponseSchema,
} from "@millstream/v1/search_service_pb";
import { afterEach, expect, test, vi } from "vitest";
import { axisOf, Buckets } from "../src/logs/model/buckets";
import { command } from "../src/logs/model/command";
import { inBuckets } from "../src/logs/search/local_counts";
import type { Search } from "../src/logs/search/responses";
import { clock, DAY_MS, HOUR_MS, iso, period, zone, zones } from "../src/text/times";

afterEach(() => vi.unstubAllEnvs());

const at = Date.parse;

test("a time is labelled with its own zone", () => {
  vi.stubEnv("TZ", "America/New_York");
  const [winter, summer] = [at("2020-01-15T17:00Z"), at("2020-07-15T16:00Z")];
  expect([zone(winter), zone(summer), zone(1e18)]).toEqual(["EST", "EDT", "local time"]);
  expect(zones([winter, winter + 1, summer])).toBe("EST and EDT");
  expect(period(summer, summer + HOUR_MS)).toBe("Jul 15, 2020 12:00:00 to 13:00:00 EDT");
  expect(period(at("2020-11-01T05:30Z"), at("2020-11-01T06:30Z"))).toBe(
    "Nov 1, 2020 01:30:00 EDT to 01:30:00 EST",
  );
});

test("a copied command names the zone in which the broker has read a link's time", () => {
  const spec = { topics: ["a"], query: "", since: "yesterday 14:00", until: "2020-01-15T17:00" };
  const text = command(["search"], spec, new URL("http://localhost:1"));
  expect(text).toMatch(/--since 'yesterday 14:00 UTC' --until '?2020-01-15T17:00Z/);
});

test("the bars of a histogram begin at midnight after it slides across a change of the clock", () => {
  vi.stubEnv("TZ", "Europe/Berlin");
  const buckets = new Buckets(at("2019-12-01T12:00Z"), at("2020-03-20T12:00Z"));
  buckets.slideTo(at("2020-04-10T12:00Z"));
  buckets.add(at("2020-04-09T22:30Z"), "info", 1);
  const { timesMs, series } = buckets.picture();
  expect(new Set(timesMs.map(clock))).toEqual(new Set(["00:00:00"]));
  expect(series[0]?.values.at(-1)).toBe(1);
});

/** Counts in buckets of a fixed length. The series `rare` is not among the top ones. */
function brokerOf(timesMs: number[], queries: string[] = []): Search {
  return async function* (init) {
    const { query, since, until, count } = create(SearchRequestSchema, init);
    queries.push(query);
    const [intervalMs, originMs] = [Number(count?.intervalMs), Number(count?.originMs)];
    const starts = timesMs
      .filter((ms) => ms >= at(since) && ms < at(until))
      .map((ms) => originMs + Math.floor((ms - originMs) / intervalMs) * intervalMs);
    const counts = [...new Set(starts)].flatMap((start) =>
      (count?.top ? ["top"] : ["top", "rare"]).map((series) => ({
        series,
        values: [series],
        condition: `user=${series}`,
        bucketStartMs: BigInt(start),
        count: BigInt(starts.filter((other) => other === start).length),
      })),
    );
    const range = { sinceMs: BigInt(at(since)), untilMs: BigInt(at(until)) };
    const progress = { ...range, cut: count?.top ? {} : undefined };
    yield create(SearchResponseSchema, { counts, progress });
  };
}

async function countedIn(fromMs: number, days: number, queries?: string[]) {
  const toMs = fromMs + days * DAY_MS;
  const timesMs = Array.from({ length: days * 48 }, (_, half) => fromMs + (half * HOUR_MS) / 2);
  const axis = axisOf(fromMs, toMs, 72);
  const request = { query: "a OR b", since: iso(fromMs), until: iso(toMs), count: { top: 1 } };
  const groups: SearchCount[] = [];
  for await (const { counts } of inBuckets(brokerOf(timesMs, queries), axis)(request)) {
    groups.push(...counts);
  }
  return { timesMs, axis, groups };
}

test.each([
  ["Europe/Berlin", "2020-03-01T05:00Z", 60],
  ["Europe/Berlin", "2020-03-26T05:00Z", 5],
  ["Europe/Berlin", "2020-10-22T05:00Z", 8],
  ["America/New_York", "2020-10-29T05:00Z", 5],
  ["America/New_York", "2019-02-01T05:00Z", 700],
  ["America/Santiago", "2020-08-15T05:00Z", 60],
  ["America/Santiago", "2020-03-15T05:00Z", 60],
  ["Australia/Lord_Howe", "2020-03-25T05:00Z", 30],
])("each bucket in %s from %s has the lines of its local time", async (name, from, days) => {
  vi.stubEnv("TZ", name);
  const { timesMs, axis, groups } = await countedIn(at(from), days);
  const reading = (ms: number) => ms - new Date(ms).getTimezoneOffset() * 60_000;
  const midnight = Math.floor(reading(at(from)) / DAY_MS) * DAY_MS;
  const numberOf = (ms: number) => Math.floor((reading(ms) - midnight) / axis.intervalMs);
  const expected = new Map<number, number>();
  for (const number of timesMs.map(numberOf)) expected.set(number, (expected.get(number) ?? 0) + 1);
  const found = groups.map((group) => [numberOf(Number(group.bucketStartMs)), Number(group.count)]);
  expect(found.sort(([a = 0], [b = 0]) => a - b)).toEqual([...expected]);
});

test("only a range with a change of the clock is searched again, and only for the top series", async () => {
  vi.stubEnv("TZ", "Europe/Berlin");
  const queries: string[] = [];
  await countedIn(at("2020-01-01T05:00Z"), 60, queries);
  expect(queries).toEqual(["a OR b"]);
  await countedIn(at("2020-03-01T05:00Z"), 60, queries);
  expect(queries.slice(2)).toEqual(Array(2).fill("(a OR b) (user=top)"));
});
