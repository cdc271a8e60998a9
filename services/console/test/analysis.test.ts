import { create } from "@bufbuild/protobuf";
import { Code, ConnectError } from "@connectrpc/connect";
import { SearchCountSchema } from "@millstream/v1/search_service_pb";
import { expect, onTestFinished, test, vi } from "vitest";
import { graphOf } from "../src/logs/chart/series";
import { cellText } from "../src/logs/model/columns";
import { namesParam, viewOf, viewParams } from "../src/logs/model/view";
import { Scan } from "../src/logs/search/scan";
import { jsonLineOf } from "./records";

const AXIS = { intervalMs: 10, firstMs: 100, length: 3 };
const by = (statistic: string) => ({ groupBy: ["x"], statistic });

function group(
  name: string,
  startMs: number,
  statistics: { value?: number; largeInteger?: string }[] = [],
) {
  const counts = { count: 2n, bucketTotal: 2n, bucketStartMs: BigInt(startMs) };
  return create(SearchCountSchema, { values: [name], condition: name, statistics, ...counts });
}

test("an empty bucket has a count of zero, but no average", () => {
  expect(graphOf([group("a", 110)], AXIS, by("")).series[0]?.values).toEqual([0, 2, 0]);
  const groups = [group("a", 100, [{}]), group("a", 110, [{ value: -0.5 }])];
  expect(graphOf(groups, AXIS, by("avg(n)")).series).toMatchObject([
    { values: [null, -0.5, null], lines: 4, highest: { text: "-0.5" } },
  ]);
});

test("an empty bucket has a sum of zero, unless its series has no numbers at all", () => {
  const groups = [group("a", 110, [{ value: 2.5 }]), group("b", 110, [{}])];
  expect(graphOf(groups, AXIS, by("sum(n)")).series).toMatchObject([
    { values: [0, 2.5, 0], texts: ["0.0", "2.5", "0.0"], lowest: { digits: "0" } },
    { values: [null, null, null] },
  ]);
});

test("the peak of a graph is chosen by all digits", () => {
  const groups = ["2", "3"].map((last, index) =>
    group("a", 100 + 10 * index, [{ value: 2 ** 53, largeInteger: `900719925474099${last}` }]),
  );
  expect(graphOf(groups, AXIS, by("max(id)")).series).toMatchObject([
    { lowest: { text: "9,007,199,254,740,992" }, highest: { text: "9,007,199,254,740,993" } },
  ]);
});

test("a graph grows for nearby times, and reports the lines with distant times", () => {
  const graph = graphOf([group("a", 90), group("a", 130), group("a", 1e15)], AXIS, by(""));
  expect(graph).toMatchObject({ timesMs: [90, 100, 110, 120, 130], distantLines: 2 });
});

test.each([[[]], [["a,b", "c\\", " d"]]])("the columns %j survive in a URL", (names) => {
  const columns = namesParam(names, ["level"]);
  expect(columns).not.toBe("");
  expect(viewOf(new URLSearchParams({ columns })).columns).toEqual(names);
});

test("invalid parameters yield the usual view", () => {
  const view = viewOf(new URLSearchParams("tab=constructor&top=-3&order=x"));
  expect(view).toEqual(viewOf(new URLSearchParams()));
});

test("the view of a saved search cannot replace its query", () => {
  expect(viewParams(new URLSearchParams("q=x&open=a:0:1&tab=chart"))).toEqual({ tab: "chart" });
});

test("a column finds nested fields and the elements of arrays", () => {
  const line = jsonLineOf('{"attributes": {"region": "eu"}, "tags": ["a", "b"]}');
  expect(["region", "tags", "none"].map((name) => cellText(line, name))).toEqual([
    "eu",
    "a, b",
    "",
  ]);
});

test("a scan discards the responses before a broken connection", async () => {
  vi.useFakeTimers();
  onTestFinished(() => void vi.useRealTimers());
  const scan = new Scan<{ attempt: number; progress?: undefined }>();
  let attempt = 0;
  void scan.run(async function* () {
    yield { attempt: ++attempt };
    if (attempt === 1) throw new ConnectError("failed", Code.Unknown);
  });
  await vi.advanceTimersByTimeAsync(10);
  expect(scan.state.get()).toMatchObject({ activity: "running", failure: { unreachable: true } });
  await vi.advanceTimersByTimeAsync(2_000);
  expect(scan.state.get()).toMatchObject({ activity: "idle", responses: [{ attempt: 2 }] });
});
