import { expect, test } from "vitest";
import { asCode, codeParts } from "../src/text/names";
import { type NoticeContent, type Posting, placementOf } from "../src/ui/notice_board";

const GAP: NoticeContent = { tone: "warning", text: "A partition could not be searched." };
const SPANS: NoticeContent = { tone: "note", text: "Spans are left out." };

function posting(id: string, notice: NoticeContent, panel?: string): Posting {
  return { id, notice, panel: panel ? { id: panel, title: panel } : undefined };
}

function placed(...postings: Posting[]) {
  const { hidden, shared } = placementOf(postings);
  return {
    inPlace: postings.map(({ id }) => id).filter((id) => !hidden.has(id)),
    shared: shared.map(({ notice, panels }) => [notice, ...panels.map(({ title }) => title)]),
  };
}

test("the notice of one panel stays in it, once", () => {
  const postings = [posting("1", GAP, "A"), posting("2", GAP, "A"), posting("3", SPANS, "B")];
  expect(placed(...postings)).toEqual({ inPlace: ["1", "3"], shared: [] });
});

test("the notices of several panels are shared, the most severe first", () => {
  const spans = [posting("1", SPANS, "A"), posting("2", SPANS, "B")];
  const gaps = [posting("3", GAP, "B"), posting("4", GAP, "C")];
  expect(placed(...spans, ...gaps)).toEqual({
    inPlace: [],
    shared: [
      [GAP, "B", "C"],
      [SPANS, "A", "B"],
    ],
  });
});

test("panels do not repeat a notice of the whole page", () => {
  const postings = [posting("1", GAP, "A"), posting("2", GAP, "B"), posting("3", GAP)];
  expect(placed(...postings)).toEqual({ inPlace: ["3"], shared: [] });
});

test("a shared notice is a warning if it is one in any panel", () => {
  const hint = posting("1", { ...GAP, tone: "info" }, "A");
  expect(placed(hint, posting("2", GAP, "B")).shared).toEqual([[GAP, "B", "A"]]);
});

test("notices with different details are both shown", () => {
  const other = posting("2", { ...GAP, details: ["It has no leader."] }, "B");
  expect(placed(posting("1", GAP, "A"), other).inPlace).toEqual(["1", "2"]);
});

test.each(["health", "a`b", "`a`"])("the name %s is set apart unchanged", (name) => {
  const parts = codeParts(`Is ${asCode(name)} in ${asCode("logs")}?`);
  expect(parts).toEqual(["Is ", name, " in ", "logs", "?"]);
});

test("a single backtick stays in the text", () => {
  expect(codeParts("a ` b")).toEqual(["a ` b"]);
});
