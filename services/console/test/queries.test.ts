import { expect, test } from "vitest";
import { completeTopics, Vocabulary } from "../src/logs/model/completion";
import { narrowed, selects, shownValue, termFor } from "../src/logs/model/query";
import { command } from "../src/logs/model/spec";
import { jsonLineOf } from "./records";

test.each([
  [{ name: "service", value: "shop" }, true, "service=shop"],
  [{ name: "user name", value: 'a "b" \\ *' }, false, '"user name"!="a \\"b\\" \\\\ *"'],
  [{ name: "word", value: "OR" }, true, 'word="OR"'],
  [{ name: "gone", value: undefined }, true, "gone!=*"],
])("the term for %j is quoted where necessary", (field, wanted, term) => {
  expect(termFor(field, wanted)).toBe(term);
});

test.each([
  ["", "x=1"],
  ["a b", "a b x=1"],
  ["a OR b", "(a OR b) x=1"],
  ["(a)OR(b)", "((a)OR(b)) x=1"],
  ['(a OR b) "c OR d"', '(a OR b) "c OR d" x=1'],
])("a filter applies to the whole query %j", (query, expected) => {
  expect(narrowed(query, "x=1")).toBe(expected);
});

test("a pattern selects topics as on the broker", () => {
  expect(["logs.a", "logsxa", "logs."].map((topic) => selects("logs.[a-c]*", topic))).toEqual([
    true,
    false,
    false,
  ]);
});

test("field names and then their values are completed, but not inside quotes", () => {
  const vocabulary = new Vocabulary();
  vocabulary.learn([jsonLineOf('{"extra": {"region": "eu west"}}')]);
  const texts = (query: string) =>
    vocabulary.complete(query, query.length).options.map(({ text }) => text);
  expect(texts("shop (reg")).toEqual(["region="]);
  expect(texts("region=e")).toEqual(['"eu west"']);
  expect(texts("level>=wa")).toEqual(["warning"]);
  expect(texts('"the reg')).toEqual([]);
});

test("topics are completed with the patterns of shared prefixes", () => {
  const { start, options } = completeTopics(["logs.a", "logs.b", "orders"], "orders, lo", 10);
  expect([start, options.map(({ text }) => text)]).toEqual([
    8,
    ["logs.*", "logs.a", "logs.b", "@logs"],
  ]);
});

test("a command quotes its query, and holds no control character", () => {
  const spec = { topics: ["logs.*"], query: "-it's", since: "1h", until: "" };
  expect(command(spec, false, new URL("http://node:9092/"))).toBe(
    "millstream search -b node:9092 --since 1h -- 'logs.*' '-it'\\''s'",
  );
  expect(command({ ...spec, query: "a\x1b'" }, true, new URL("https://node/"))).toBe(
    "millstream tail -b node:443 -X security.protocol=SSL 'logs.*' $'a\\x1b\\''",
  );
});

test.each([
  ["10.0.0.7:80", "10.0.0.7:80"],
  ["Internal Server Error", '"Internal Server Error"'],
  ['say "hi"', `'say "hi"'`],
  [`it's "a" \\`, `"it's \\"a\\" \\\\"`],
  ["<nil>", '"<nil>"'],
  ["OR", '"OR"'],
  ["", '""'],
])("a row shows the value %j as a query spells it", (value, expected) => {
  const [quote, text] = shownValue(value);
  expect(quote + text + quote).toBe(expected);
});
