import { create } from "@bufbuild/protobuf";
import { FieldListSchema } from "@millstream/v1/search_fields_pb";
import { expect, test } from "vitest";
import { command } from "../src/logs/model/command";
import { completeQuery, completeTopics, extractTerms } from "../src/logs/model/completion";
import { narrowed, shownValue, termFor } from "../src/logs/model/query";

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
  ["don't OR won't", "(don't OR won't) x=1"],
  ["a OR'b'", "(a OR'b') x=1"],
  ["a='b OR c'", "a='b OR c' x=1"],
  ["(a)OR(b)", "((a)OR(b)) x=1"],
  ["case=<any> a=b", "(case=<any> a=b) x=1"],
  ['(a OR b) "c OR d"', '(a OR b) "c OR d" x=1'],
])("a filter applies to the whole query %j", (query, expected) => {
  expect(narrowed(query, "x=1")).toBe(expected);
});

test("a filter with an OR keeps its meaning", () => {
  expect(narrowed("a OR b", "c OR(d)")).toBe("(a OR b) (c OR(d))");
  expect(narrowed("a OR b", " ")).toBe("a OR b");
});

test.each([
  ["shop (reg|", ["shop (region="]],
  ["reg|x=1 a", ["region=1 a"]],
  ["region=e|", ['region="eu west"']],
  ['(region!="eu w|x") a', ['(region!="eu west") a']],
  ["region===|", ['region==="eu west"']],
  ["level>=wa|", ["level>=warning"]],
  ['"the reg|', []],
  ["region~e|", []],
  ['extract=<"in reg|', []],
  ['extract=<"in <a> reg| b">', []],
  ['extract=<"in <a> b"> reg|', ['extract=<"in <a> b"> region=']],
])("the query %j is completed at the bar", (marked, expected) => {
  const values = [{ value: "eu west" }, { value: "eu\neast" }];
  const list = create(FieldListSchema, { fields: [{ name: "region", values }] });
  const query = marked.replace("|", "");
  const { start, end, options } = completeQuery(list, query, marked.indexOf("|"));
  expect(options.map(({ text }) => query.slice(0, start) + text + query.slice(end))).toEqual(
    expected,
  );
});

test("the finished extract terms of a query are found, except within a phrase", () => {
  const terms = ['extract=<"a \\"<b>\\" c">', "extract_regex=<'(?P<d>.) e'>"];
  const query = `(x ${terms.join(" ")}) 'extract=<"<f>">' extract=<"<g>`;
  expect(extractTerms(query)).toEqual(terms);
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
  expect(command(["search"], spec, new URL("http://node:9092/"))).toBe(
    "millstream search -b node:9092 --since 1h -- 'logs.*' '-it'\\''s'",
  );
  expect(command(["tail"], { ...spec, query: "a\x1b'" }, new URL("https://node/"))).toBe(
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
