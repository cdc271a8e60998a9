import { create } from "@bufbuild/protobuf";
import { Code, ConnectError } from "@connectrpc/connect";
import { SearchResponseSchema } from "@millstream/v1/search_service_pb";
import { afterEach, beforeEach, expect, test, vi } from "vitest";
import { Counter } from "../src/logs/search/counter";
import { Feed, LIVE_LINES_MAX, PAGE_LINES } from "../src/logs/search/feed";
import { FUTURE_LINES_MAX } from "../src/logs/search/future";
import type { Request, Search } from "../src/logs/search/responses";
import { utf8 } from "./records";

const SPEC = { topics: ["logs"], query: "", since: "", until: "" };

/** A response whose hits have their offsets as their timestamps. */
function response(offsets: number[], cursor: number, progress = {}) {
  const valueForm = { case: "value", value: utf8("level=error") } as const;
  const line = { level: "ERROR" };
  const hits = offsets
    .map(BigInt)
    .map((offset) => ({ topic: "logs", record: { offset, timestampMs: offset, valueForm }, line }));
  return create(SearchResponseSchema, { hits, cursor: new Uint8Array([cursor]), progress });
}

/** Each call gets the next script. A following search then stays open. */
function broker(...scripts: (ReturnType<typeof response> | Error)[][]) {
  const requests: Request[] = [];
  async function* call(request: Request) {
    requests.push(request);
    for (const step of scripts.shift() ?? []) {
      if (step instanceof Error) throw step;
      yield step;
    }
    if (request.follow) await new Promise(() => {});
  }
  return { requests, call: call as unknown as Search };
}

const offsetsOf = (feed: Feed) => feed.state.get().lines.map((line) => Number(line.offset));

beforeEach(() => void vi.useFakeTimers());
afterEach(() => void vi.useRealTimers());

test("a broken connection continues at the cursor, with the rest of the limit", async () => {
  const { call, requests } = broker(
    [response([9, 8], 1), new ConnectError("failed", Code.Unknown)],
    [response([7], 2)],
  );
  const feed = new Feed(call, SPEC);
  void feed.start(false);
  await vi.advanceTimersByTimeAsync(10);
  expect(feed.state.get().failure?.unreachable).toBe(true);
  await vi.advanceTimersByTimeAsync(2_000);
  expect(requests[1]).toMatchObject({ cursor: new Uint8Array([1]), limit: BigInt(PAGE_LINES - 2) });
  expect(offsetsOf(feed)).toEqual([9, 8, 7]);
  expect(feed.state.get()).toMatchObject({ activity: "idle", hasMore: false, failure: undefined });
});

test("a denial ends the search and is reported", async () => {
  const { call, requests } = broker([new ConnectError("not allowed", Code.PermissionDenied)]);
  const feed = new Feed(call, SPEC);
  await feed.start(false);
  expect(feed.state.get()).toMatchObject({
    activity: "stopped",
    failure: { message: "Not allowed." },
  });
  expect(requests).toHaveLength(1);
});

test("a live tail keeps a limited number of lines, and scrolling finds the dropped ones again", async () => {
  const newest = 10 + LIVE_LINES_MAX + 1;
  const arriving = [...Array(LIVE_LINES_MAX + 2).keys()].map((index) => 10 + index);
  const { call, requests } = broker(
    [response([9], 1), response(arriving, 2, { following: true })],
    [response([12, 11, 10, 9], 3)],
  );
  const feed = new Feed(call, SPEC);
  void feed.start(true);
  await vi.advanceTimersByTimeAsync(1_000);
  expect(offsetsOf(feed)).toHaveLength(LIVE_LINES_MAX);
  feed.stop();
  await feed.loadMore();
  expect(requests[1]).toMatchObject({ until: "1970-01-01T00:00:00.012Z" });
  expect(offsetsOf(feed)).toEqual([...Array(newest - 8).keys()].map((index) => newest - index));
});

test("the histogram of a search with one page needs no second scan", async () => {
  const { call, requests } = broker([response([9, 8], 1)]);
  const feed = new Feed(call, SPEC);
  const counter = new Counter(call, async () => undefined, SPEC, feed);
  await feed.start(false);
  expect(counter.state.get().picture?.series).toMatchObject([{ name: "error", total: 2 }]);
  expect(requests).toHaveLength(1);
});

test("each provisional histogram replaces the last, and none adds to the result", async () => {
  const bars = (count: bigint) => [{ values: ["ERROR"], bucketStartMs: 8n, count }];
  const { call } = broker(
    [response([9, 8], 1, { limitReached: true, sinceMs: 0n, untilMs: 100n })],
    [{ provisionalCounts: bars(3n) }, { provisionalCounts: bars(5n) }, { counts: bars(7n) }].map(
      (counts) => create(SearchResponseSchema, counts),
    ),
  );
  const feed = new Feed(call, SPEC);
  const counter = new Counter(call, async () => undefined, SPEC, feed);
  await feed.start(false);
  await vi.advanceTimersByTimeAsync(10);
  expect(counter.state.get()).toMatchObject({ provisional: { total: 5 }, picture: { total: 7 } });
});

test("after too many future lines, the search and its count read only up to the present", async () => {
  const hour = { ...SPEC, since: "1h" };
  const unfinished = { sinceMs: 0n, partitionsTotal: 1 };
  const future = [...Array(FUTURE_LINES_MAX + 2).keys()].map((index) => 9e9 - index);
  const { call, requests } = broker(
    [response(future, 1, unfinished), new Error("the remaining future lines were read")],
    [response([9, 8], 2, { ...unfinished, partitionsDone: 1 })],
  );
  const feed = new Feed(call, hour);
  new Counter(call, async () => undefined, hour, feed);
  await feed.start(false);
  await vi.advanceTimersByTimeAsync(10);
  expect(offsetsOf(feed)).toEqual([...future.slice(0, FUTURE_LINES_MAX), 9, 8]);
  expect(feed.state.get()).toMatchObject({ activity: "idle", skipped: { toMs: 9e9 + 1 } });
  const present = "1970-01-01T01:01:00.000Z";
  expect(requests.map(({ until }) => until)).toEqual(["", present, present]);
});
