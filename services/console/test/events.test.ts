import { create } from "@bufbuild/protobuf";
import { SearchCountSchema, SearchResponseSchema } from "@millstream/v1/search_service_pb";
import { expect, test } from "vitest";
import { figureWriter } from "../src/logs/chart/statistics";
import { cellText, hasName, shownCell, shownColumns } from "../src/logs/model/columns";
import { csvLine, csvParts, inexactValue, jsonLine, textLine } from "../src/logs/model/formats";
import type { Request, Search } from "../src/logs/search/responses";
import { parseJson, writeJson } from "../src/text/json";
import { compareNumbers } from "../src/text/numbers";
import { cellsOf, namesIn } from "../src/topics/records/cells";
import { OffsetFeed } from "../src/topics/records/offset_feed";
import {
  historyOf,
  logsParams,
  pageOf,
  queryOf,
  selectionOf,
} from "../src/topics/records/selection";
import { recordOf } from "./records";

const FRAMED = new Uint8Array([0, 0, 0, 0, 1, 255]);
const eventOf = (text: string) => recordOf({ value: FRAMED, decodedValue: { text } });
const selected = (query: string) => selectionOf(new URLSearchParams(query));
const range = (length: number) => [...Array(length).keys()];
const offsets = (lines: readonly { offset: bigint }[]) => lines.map(({ offset }) => Number(offset));

test("an event's fields keep their own names and values", () => {
  const line = eventOf('{"level":50,"attributes":{"a":1},"note":"b=2","trace_flags":1}');
  expect(line.extras.map(({ name }) => name)).toEqual([
    "level",
    "attributes.a",
    "note",
    "trace_flags",
  ]);
  expect(["level", "a", "b"].map((name) => cellText(line, name))).toEqual(["50", "", ""]);
});

test("nested objects become columns, and an array stays in one cell", () => {
  const first = cellsOf(eventOf('{"id":7,"to":{"city":"Ulm"},"items":[{"n":1}],"note":null}'));
  expect([...first]).toEqual([
    ["id", "7"],
    ["to.city", "Ulm"],
    ["items", '[{"n":1}]'],
    ["note", undefined],
  ]);
  const second = cellsOf(recordOf({ value: '{"a.b":1,"a":{"b":2},"id":8}' }));
  expect(second.get("a.b")).toBe("1, 2");
  expect(namesIn([first, second])).toEqual(["id", "to.city", "items", "note", "a.b"]);
  for (const value of [undefined, "text", "[1]", "{}"])
    expect(cellsOf(recordOf({ value })).size).toBe(0);
});

test("a value that cannot be decoded is shown in hexadecimal", () => {
  const line = recordOf({ value: FRAMED, decodedValue: { problem: "unknown schema" } });
  expect([line.message, line.problem]).toEqual(["00 00 00 00 01 ff", "unknown schema"]);
});

test("downloads have the decoded content, and lose no byte of a value without it", () => {
  expect(JSON.parse(jsonLine(eventOf('{"id":7}')))).toMatchObject({
    decodedValue: { id: 7 },
    valueBase64: "AAAAAAH/",
  });
  expect(textLine(eventOf('{"id":7}'))).toContain('{"id":7}');
  expect(csvLine(eventOf('{"id":7}'), ["timestamp", "id", "message"])).toContain(',7,"{""id"":7}"');
  for (const decodedValue of [undefined, { problem: "too short" }]) {
    const line = recordOf({ value: FRAMED, decodedValue });
    expect(JSON.parse(jsonLine(line)).valueBase64).toBe("AAAAAAH/");
    expect(textLine(line)).toContain("00 00 00 00 01 ff");
    const parts = csvParts(["n"], ["1\r\n", "2\r\n"], [inexactValue(line), ""]);
    expect(parts.slice(1)).toEqual(['1,"AAAAAAH/"\r\n', "2,\r\n"]);
  }
});

test("CSV writes a field as a number only if it is a JSON number", () => {
  const line = eventOf(`{"zip":"007","version":"1.10","total":-1.10,"ns":[1,2]}`);
  const row = csvLine(line, ["timestamp", "zip", "version", "total", "ns", "absent", "@offset"]);
  expect(row).toMatch(/Z","007","1.10",-1.10,"1, 2",,\d+\r\n$/);
});

test("CSV quotes an empty text, and leaves the cell of a missing field empty", () => {
  expect(csvLine(eventOf('{"note":""}'), ["timestamp", "note", "absent"])).toMatch(/Z","",\r\n$/);
});

test.each([
  ["sum(total)", { value: 1234.56789 }, "1,234.56789"],
  [
    "sum(total)",
    { value: -1e19, exactDecimal: "-12345678901234567890.25" },
    "-12,345,678,901,234,567,890.25",
  ],
  ["min(total)", { value: -0.125 }, "-0.125"],
  ["max(id)", { value: 9e15, largeInteger: "9007199254740993" }, "9,007,199,254,740,993"],
  ["avg(total)", { value: 1234.56789 }, "1,234.57"],
  ["p50(id)", { value: 2 ** 53 }, "≈ 9,007,199,254,740,992"],
  ["sum(total)", {}, "–"],
  ["p95(total)", { value: 159.19, relativeError: 0.01 }, "≈ 159"],
  ["p95(total)", { value: 1.5919, relativeError: 0.01 }, "≈ 1.59"],
  ["p95(@duration_ms)", { value: 159.19, relativeError: 0.01 }, "≈ 159 ms"],
  ["max(elapsedMillis)", { value: 5191 }, "5.19 s"],
  ["avg(duration_ms)", { value: 999.7 }, "1 s"],
  ["min(drift_ms)", { value: -0.25 }, "-250 µs"],
  ["avg(request_time)", { value: 0.25 }, "250 ms"],
  ["sum(wait_s)", { value: 3720 }, "1 h 2 min"],
  ["min(latency_ns)", { value: 40 }, "40 ns"],
  ["distinct(duration_ms)", { value: 12 }, "12"],
  ["avg(duration)", { value: 12 }, "12"],
  ["avg(rows_per_sec)", { value: 12 }, "12"],
  ["sum(sales_us)", { value: 12 }, "12"],
  ["max(created_ms)", { value: 1.8e12 }, "1,800,000,000,000"],
])("%s of %j is shown as %s", (name, statistic, text) => {
  const group = create(SearchCountSchema, { statistics: [statistic] });
  expect(figureWriter([group], name)(group)).toBe(text);
});

test.each([
  [
    [1883, 465.5, 0.25],
    ["1,883.00", "465.50", "0.25"],
  ],
  [
    [7, 0.123456],
    ["7", "0.123456"],
  ],
])("the sums %j are shown together as %j", (values, texts) => {
  const groups = values.map((value) => create(SearchCountSchema, { statistics: [{ value }] }));
  expect(groups.map(figureWriter(groups, "sum(total)"))).toEqual(texts);
});

test("JSON keeps the spelling of its numbers in cells and downloads", () => {
  const text = String.raw`{"id":9007199254740993,"n":[1.10,-0,1e400,2.5,7],"1.0":"a\\\":1.0\\"}`;
  expect(writeJson(parseJson(text))).toBe(text);
  expect([...cellsOf(eventOf(text)).values()]).toEqual([
    "9007199254740993",
    "[1.10,-0,1e400,2.5,7]",
    'a\\":1.0\\',
  ]);
  expect(jsonLine(eventOf(text))).toContain(`"decodedValue":${text}`);
  for (const invalid of ["[01.0]", "[1.0.0]", '{"a":1.0,2.0:3}'])
    expect(parseJson(invalid)).toBeUndefined();
});

test("numbers are ordered by all their digits", () => {
  const ordered = [
    "-9007199254740993",
    "-9007199254740992",
    "-2",
    "1e-7",
    "0.1",
    "0.10000000000000000001",
    "1.25",
    "1.5",
    "9007199254740992",
    "9007199254740992.5",
    "9007199254740993",
  ];
  expect(ordered.toReversed().sort(compareNumbers)).toEqual(ordered);
  expect(compareNumbers("1.50", "1.5")).toBe(0);
});

test("the columns of a list show an event's own values, and omit levels if it has none", () => {
  const line = eventOf('{"service":9007199254740993,"attributes":{"level":1}}');
  expect(shownCell(line, "service")).toBe("9007199254740993");
  expect(line.fields.filter((field) => hasName(line, field, "level"))).toEqual([]);
  expect(shownColumns(["level", "id"], [line])).toEqual(["id"]);
  for (const lines of [[line, eventOf('{"level":50}')], [recordOf({ value: "text" })]])
    expect(shownColumns(["level", "id"], lines)).toEqual(["level", "id"]);
});

test("only a jump to an offset or a time has earlier pages, and cannot be live", () => {
  expect(selected("partition=2&offset=9007199254740993&page=-1&live=1")).toMatchObject({
    start: { kind: "offset", partition: 2, offset: 9007199254740993n },
    page: -1,
    isLive: false,
  });
  expect(selected("offset=x&page=-1")).toMatchObject({ start: { kind: "newest" }, page: 0 });
  expect(selected("key=7&page=3&live=1")).toMatchObject({ page: 0, isLive: true });
});

test.each([
  ["", { q: "", since: "" }],
  ["q=id=77", { q: "id=77", since: "all" }],
  ["key=7", { q: 'key="7"', since: "all" }],
  ["time=2026-01-01T00:00:00Z", { q: "", since: "2026-01-01T00:00:00Z" }],
  ["time=2026-01-01T00:00:00Z&page=-1", { q: "", since: "all" }],
])("the logs page finds the records of the selection %j in a busy topic", (query, params) => {
  expect(logsParams(selected(query), true)).toEqual(params);
});

test("the history of a key has exactly that key, with tombstones, in the order of the log", () => {
  expect(queryOf(selected('key=a"*&q=x OR y'))).toBe('(x OR y) key="a\\"*"');
  const hits = [
    recordOf({ offset: 1, key: "a7", value: "with a late timestamp" }),
    recordOf({ offset: 2, key: "A7", value: "" }),
    recordOf({ offset: 3, key: "other", value: '{"key":"a7"}' }),
    recordOf({ offset: 5, key: "a7" }),
    recordOf({ offset: 4, key: FRAMED, decodedKey: { text: "a7" }, value: "" }),
  ];
  expect(offsets(historyOf("a7", hits, true))).toEqual([5, 4, 1]);
  const moved = recordOf({ partition: 1, offset: 9, key: "a7" });
  expect(offsets(historyOf("a7", [...hits, moved], true))).toEqual([1, 5, 4, 9]);
});

test("the pages before the start continue the order of those after it", () => {
  const behind = range(70).map((number) => recordOf({ offset: 69 - number }));
  const pages = [-2, -1].map((page) => pageOf(behind, page));
  expect(pages.flatMap(({ rows }) => offsets(rows))).toEqual(range(70));
  expect(pages.map(({ hasFurther }) => hasFurther)).toEqual([false, true]);
});

test.each([false, true])(
  "a feed of offsets reads each record once (backward: %s)",
  async (isBackward) => {
    // Sparse records surround dense ones, and the timestamps run against the offsets.
    const stored = [10, ...range(3_000).map((number) => 500_000 + number), 999_999];
    let calls = 0;
    async function* search({ offsets: { startOffset = 0n, endOffset = 0n } = {}, limit }: Request) {
      calls++;
      const found = stored
        .filter((offset) => offset >= startOffset && offset < endOffset)
        .reverse();
      const hits = found
        .slice(0, Number(limit))
        .map((offset) => ({ record: { offset: BigInt(offset) } }));
      yield create(SearchResponseSchema, {
        hits,
        progress: { limitReached: hits.length === Number(limit) },
      });
    }
    const feed = new OffsetFeed(
      { search: search as Search, readBounds: async () => [5n, 1_000_000n] },
      { topic: "orders", partition: 0, offset: isBackward ? 2_000_000n : 0n },
      "",
      isBackward,
    );
    while (feed.state.get().hasMore && calls < 200) await feed.loadMore();
    expect(offsets(feed.state.get().lines)).toEqual(isBackward ? stored.toReversed() : stored);
  },
);
