import { expect, test } from "vitest";
import { csvRow } from "../src/text/csv";
import examples from "./csv_cells.json";

test.each(examples)("a cell is written as $csv, as by the command line", (example) => {
  const { text, digits, value, csv } = example;
  const cell = digits === undefined ? (text ?? value) : { digits };
  expect(csvRow([cell, 7n])).toBe(`${csv},7\r\n`);
});
