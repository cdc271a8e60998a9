import { ParserSyntax } from "@millstream/v1/parser_service_pb";
import { expect, test } from "vitest";
import { draftOf, newDraft, parserOf } from "../src/parsers/model/definition";
import { markedFormat } from "../src/parsers/model/marked_format";
import { type Mark, withMark } from "../src/parsers/model/marks";
import {
  extractTerm,
  fieldNames,
  likelySyntax,
  NOTATIONS,
  type Scope,
} from "../src/parsers/model/notations";
import { joined, partsOf } from "../src/parsers/model/parts";
import { lineOf } from "./records";

const { PATTERN, REGEX, NGINX } = ParserSyntax;

/** Marks the text between « and », and keeps the suggested names. */
function formatOf(example: string, scope: Scope) {
  const plain = (text: string) => text.replace(/[«»]/g, "");
  const parts = partsOf(plain(example));
  const partAt = (position: number) =>
    parts.findIndex((_, index) => joined(parts.slice(0, index + 1)).length > position);
  let marks: Mark[] = [];
  for (const { 0: text, index } of example.matchAll(/«.*?»/g)) {
    const start = plain(example.slice(0, index)).length;
    marks = withMark(parts, marks, partAt(start), partAt(start + plain(text).length - 1));
  }
  return markedFormat(parts, marks, scope);
}

test.each([
  "2026-01-31 12:00:00,123",
  "31/Jan/2026:12:00:00 +0100",
  "Jan  3 12:00:00",
  "10.0.0.7",
  "12345678-e89b-12d3-a456-426614174000",
  "ann@example.com",
  "/orders/7?full=1",
  "-1.5",
  "20260131-12:00:00:123",
])("%j is one part that varies", (text) => {
  expect(partsOf(`é😀 ${text} b`).filter(({ varies }) => varies)).toMatchObject([{ text }]);
});

test.each([
  ["«2026-01-31 12:00:00»|«INFO»|«A-7»|«paid in full»", "<time>|<level>|<field>|<message>"],
  ["12:00:01 order 7 took «35» ms on web", "<_> order <_> took <ms> ms<_>"],
  ["2026-01-31 12:00:00 «INFO»  [main] Started", "<_> <_> <level> <_>"],
  ["W | ann | GET «/a/7» user=bob n=«3»", "<_> | <_> | <_> <path> user=<_> n=<n>"],
  ["a<b \\ «12»ms", "a\\<b \\\\ <ms>ms"],
])("a parser for %j skips the parts that vary", (example, format) => {
  expect(formatOf(example, "parser")).toEqual({ syntax: PATTERN, format });
});

test.each([
  ["12:00:01 order 7 took «35» ms on web", "took <ms> ms"],
  ["a login by user=«ann»", "user=<user>"],
  ["new order «7» of 12 took «3»s", "order <field> of <_> took <s>s"],
])("a search for %j needs only the text near the marks", (example, format) => {
  expect(formatOf(example, "search")).toEqual({ syntax: PATTERN, format });
});

test.each([
  ["took «12»«ms» here", "took 1.5s there", ["1.5", "s"]],
  ["by «Ann Lee» «7»", "by Bo Ek 12", ["Bo Ek", "12"]],
  ["failed: «disk full»", "it failed: no such file", ["no such file"]],
  ["12:00:00|E|«7»|paid", "13:00:00|W|88|a|b", ["88"]],
])("an expression splits %j where a pattern cannot", (example, otherLine, values) => {
  const { syntax, format } = formatOf(example, "search");
  expect(syntax).toBe(REGEX);
  expect(new RegExp(format.replaceAll("(?P<", "(?<")).exec(otherLine)?.slice(1)).toEqual(values);
});

test("a mark that grows keeps its name, and replaces the marks that it covers", () => {
  const marks = [
    { first: 0, last: 0, name: "user" },
    { first: 2, last: 2, name: "field" },
  ];
  expect(withMark(partsOf("a b c"), marks, 2, 0)).toEqual([{ first: 0, last: 2, name: "user" }]);
});

test.each(NOTATIONS)("a pasted format is recognized as $title", ({ example, syntax }) => {
  expect(likelySyntax(example)).toBe(syntax);
});

test("only a pattern or an expression becomes a term of a query", () => {
  expect(extractTerm({ syntax: PATTERN, format: '"<a>"' })).toBe('extract=<"\\"<a>\\"">');
  expect(extractTerm({ syntax: REGEX, format: "(?P<a>\\d)" })).toBe(
    'extract_regex=<"(?P<a>\\\\d)">',
  );
  expect(() => extractTerm({ syntax: NGINX, format: "$status" })).toThrow("needs a parser");
});

test("skipped and escaped parts are not fields", () => {
  expect(fieldNames({ syntax: PATTERN, format: "<_> \\<b> <größe>" })).toEqual(["größe"]);
  expect(fieldNames({ syntax: REGEX, format: "<b>(?P<a>.)(?<c>.)" })).toEqual(["a", "c"]);
});

test("a new parser selects the topic and the service of its line", () => {
  const parser = parserOf(newDraft(lineOf("x", { service: "my shop" })));
  expect(parser).toMatchObject({ name: "my-shop", topics: ["logs"], where: 'service="my shop"' });
  expect(newDraft(lineOf("x")).where).toBe("");
});

test("level names survive editing, and malformed ones are rejected", () => {
  const parser = parserOf({ ...newDraft(), levels: "E = error, W=warning," });
  expect(parserOf(draftOf(parser)).levels).toEqual({ E: "error", W: "warning" });
  for (const levels of ["E", "E=error W=warning"]) {
    expect(() => parserOf({ ...newDraft(), levels })).toThrow("Write level names as");
  }
});
