import { create } from "@bufbuild/protobuf";
import { SearchCountSchema } from "@millstream/v1/search_service_pb";
import { TraceRowSchema } from "@millstream/v1/search_traces_pb";
import { expect, test } from "vitest";
import { requestFilter } from "../src/dashboards/model/routes";
import { leavesOutSpans, queryForCommand, queryForPanel } from "../src/logs/model/spans";
import { viewOf } from "../src/logs/model/view";
import { entriesOf, pastedTraceId, routeExample, visibleEntries } from "../src/logs/trace/model";
import { lineOf } from "./records";

const ID = "4bf92f3577b34da6a3ce929d0e0e4736";
const FILTER = "NOT (span_kind=* duration_ms=* level<error)";

const tree = (depths: number[]) =>
  entriesOf(depths.map((depth, at) => create(TraceRowSchema, { depth, spanId: String(at) })));

test("spans that did not fail are left out until a query or the user asks for them", () => {
  for (const query of ["", "service=shop", "span_kind!=client", "NOT trace_id=7", FILTER])
    expect(leavesOutSpans(query), query).toBe(true);
  for (const query of ["span_kind=client", "a (parent_span_id=*)", "trace_id===7", ID])
    expect(leavesOutSpans(query), query).toBe(false);
  expect(leavesOutSpans("", "all")).toBe(false);
  expect(leavesOutSpans("span_kind=client", "failed")).toBe(true);
});

test("a query that finds only errors needs no filter for spans", () => {
  expect(leavesOutSpans("service=shop level>=error")).toBe(false);
  for (const query of ["NOT level>=error", "level>=error OR slow", '"a level>=error b"'])
    expect(leavesOutSpans(query), query).toBe(true);
});

test("commands and panels find the same spans as the page", () => {
  expect(queryForCommand("a OR b", "failed")).toBe(`(a OR b) ${FILTER}`);
  expect(queryForCommand("a", "all")).toBe("a");
  expect(queryForPanel("a", "failed")).toBe("a");
  expect(queryForPanel("a", undefined)).toBe("a");
  expect(queryForPanel("span_kind=client", "failed")).toBe(`span_kind=client ${FILTER}`);
  expect(leavesOutSpans(queryForPanel("a", "all"))).toBe(false);
});

test("a span's row begins with its status and statement, and omits its bookkeeping", () => {
  const other = {
    duration_ms: 12.5,
    span_kind: "client",
    attributes: { "db.system": "sqlite", "db.statement": "SELECT 1" },
    status: 200,
    parent_span_id: "ab",
    trace_flags: 1,
    events: [{ name: "retry" }],
  };
  const core = { structured: true, traceId: ID, otherJson: JSON.stringify(other) };
  const line = lineOf('{"time": "2027", "duration_ms": 12.5, "span_kind": "client"}', core);
  expect(line.spanMs).toBe(12.5);
  const names = line.extras.map(({ name }) => name);
  expect(names).toEqual(["status", "db.statement", "span_kind", "db.system"]);
  expect(lineOf('{"duration_ms": 12.5}', core).spanMs).toBeUndefined();
});

test("a span's row shows attributes that are named like its bookkeeping", () => {
  const other = { attributes: { events: 12, "links.broken": 3 }, parent_span_id: "ab" };
  const core = { structured: true, otherJson: JSON.stringify(other) };
  const line = lineOf('{"time": "2027", "duration_ms": 12.5, "span_kind": "client"}', core);
  expect(line.extras.map(({ name }) => name)).toEqual(["events", "links.broken"]);
});

test("the routes of a service come from its server spans, and otherwise from its lines", () => {
  const filter = (...sources: string[][]) => requestFilter(sources.map((values) => ({ values })));
  expect(filter(["nginx", ""])).toBe("");
  expect(
    filter(["Shop", "server"], ["shop", ""], ["pay", "server"], ["cron", "client"], ["cron", ""]),
  ).toBe('span_kind===server OR NOT (span_kind=* OR service==="Shop")');
});

test("collapsing a row hides exactly its descendants", () => {
  const entries = tree([0, 1, 2, 2, 1, 0, 1]);
  expect(entries.map(({ descendants }) => descendants)).toEqual([4, 2, 0, 0, 0, 1, 0]);
  const keys = visibleEntries(entries, new Set(["1", "5"])).map(({ key }) => key);
  expect(keys).toEqual(["0", "1", "4", "5"]);
});

test("a chain of 10,000 spans needs no recursion", () => {
  const entries = tree([...Array(10_000).keys()]);
  expect(entries[0]?.descendants).toBe(9_999);
  expect(visibleEntries(entries, new Set(["2"]))).toHaveLength(3);
});

test("a trace's id is recognized in the search box", () => {
  for (const text of [` ${ID.toUpperCase()}`, `trace_id=${ID}`, `00-${ID}-00f067aa0ba902b7-01`])
    expect(pastedTraceId(text)).toBe(ID);
  expect(pastedTraceId("trace_id=4B60fd9ae504820")).toBe("4b60fd9ae504820");
  expect(pastedTraceId("14b60fd9ae504820")).toBeUndefined();
  expect(pastedTraceId(`${ID} slow`)).toBeUndefined();
});

test("a route's example is its slowest request, if its duration is shown", () => {
  const group = create(SearchCountSchema, { statistics: [{ value: 800, relativeError: 0.25 }] });
  const example = (stat: string) =>
    routeExample(group, viewOf(new URLSearchParams({ by: "@route", stat }))).example;
  expect(example("p95(@duration_ms)")).toBe("slowest");
  expect(example("sum(@duration_ms)")).toBeUndefined();
});
