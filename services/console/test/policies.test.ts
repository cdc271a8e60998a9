import { create, type MessageInitShape } from "@bufbuild/protobuf";
import { PolicyEffectSchema } from "@millstream/v1/parser_service_pb";
import { PolicySchema } from "@millstream/v1/policy_service_pb";
import { LogPatternSchema } from "@millstream/v1/search_patterns_pb";
import { expect, test } from "vitest";
import { effectText } from "../src/parsers/model/policy_effects";
import { draftOf, NEW_DRAFT, patternDraft, policyOf } from "../src/policies/model/definition";
import { actionTitle, excerpts } from "../src/policies/model/effects";

type Action = MessageInitShape<typeof PolicySchema>["action"];

const DROP: Action = { case: "drop", value: {} };
const MASK: Action = {
  case: "mask",
  value: {
    detectors: ["email"],
    fields: ["a,b", "c"],
    regexes: [" x=(\\d+)", "y,"],
    hash: true,
    passBinary: true,
  },
};
const sample = (keptShare: number): Action => ({ case: "sample", value: { keptShare } });
const policy = (action: Action, where = "a=1") =>
  create(PolicySchema, { name: "one", topics: ["@logs", "app.*"], where, action });

test.each([DROP, MASK, sample(0.07), sample(1e-9), sample(0.999)])(
  "saving without an edit keeps the action %j",
  (action) => expect(policyOf(draftOf(policy(action)))).toEqual(policy(action)),
);

test("a line break in an expression does not split it, and a final one is removed", () => {
  const draft = draftOf(policy({ case: "mask", value: { regexes: ["a\nb\n"] } }));
  expect(policyOf(draft).action.value).toMatchObject({ regexes: ["a\\nb"] });
});

test("spaces around fields, and empty lines between expressions, are ignored", () => {
  const { action } = policyOf({ ...NEW_DRAFT, fields: " a, b, ", regexes: "x\n \ny\n" });
  expect(action.value).toMatchObject({ fields: ["a", "b"], regexes: ["x", "y"] });
});

test("a share is shown without a rounding error", () => {
  expect(actionTitle(policy(sample(0.07)))).toBe("Keep 7%");
});

test.each([
  ["my cart", "a=1", 'a=1 service="my cart"'],
  ["cart", "a=1 OR a=2", "(a=1 OR a=2) service=cart"],
  ["", "a=1", "a=1"],
])("a pattern of the service %j is dropped only there", (service, condition, where) => {
  const example = { topic: "logs.cart", service };
  const pattern = create(LogPatternSchema, { template: "GET <*> took <*> ms", condition, example });
  expect(patternDraft(pattern)).toMatchObject({
    name: "get-took-ms",
    topics: "logs.cart",
    where,
    action: "drop",
  });
});

test("an example starts shortly before its first masked value", () => {
  const start = "x".repeat(500);
  const context = `…${"x".repeat(40)}`;
  expect(excerpts(`${start}secret`, `${start}MASKED-a`)).toEqual([
    `${context}secret`,
    `${context}MASKED-a`,
  ]);
  expect(excerpts(start, start)).toEqual([start, start]);
});

test.each([
  [3, 0, "newly apply to 3"],
  [0, 4, "no longer apply to 4"],
  [3, 4, "newly apply to 3 and no longer apply to 4"],
])("a parser adds %i and removes %i lines of a policy", (addedLines, removedLines, text) => {
  const effect = { policy: "health", testedLines: 1000, addedLines, removedLines };
  expect(effectText(create(PolicyEffectSchema, effect))).toBe(
    `The policy \`health\` would ${text} of 1,000 recent lines.`,
  );
});

test("an effect without counts is reported as unknown", () => {
  const effect = create(PolicyEffectSchema, { policy: "health", testedLines: 10 });
  expect(effectText(effect)).toContain("`health` may depend on this parser");
});
