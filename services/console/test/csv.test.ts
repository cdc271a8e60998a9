import { expect, test } from "vitest";
import { csvRow } from "../src/text/csv";

test("texts are quoted, and numbers stay numbers", () => {
  expect(csvRow(['a,"b"\nc', -1.5, "-2", 7n, undefined])).toBe('"a,""b""\nc",-1.5,-2,7,\r\n');
});

test.each(["=1+1", "+A1", "-2+3", "@SUM(A1)", "  =1", "\u200b=1", "\0=1", "＝1", "\tx", "\rx"])(
  "the cell %j is not a formula",
  (text) => expect(csvRow([text])).toBe(`"'${text}"\r\n`),
);

test("another separator does not expose a formula", () => {
  expect(csvRow(['a;=1;"=2\n@x\t+y'])).toBe(`"a;'=1;'""=2\n'@x\t'+y"\r\n`);
});
