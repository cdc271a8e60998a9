/**
 * Writes CSV (RFC 4180) in which every text is quoted, and a spreadsheet finds no formula.
 *
 * The command line's `csv_cells.py` has the same rule. The tests of both read one table of examples.
 */

import { isNumber } from "./numbers";

/** A number, as its source has spelled it. */
interface Digits {
  digits: string;
}

export type Cell = string | number | bigint | boolean | Digits | undefined;

// These could control the terminal on which the file is printed.
const CONTROL = /(?![\t\n]|\r\n)\p{Cc}/gu;
// A spreadsheet that expects another separator ignores the quotes, and starts a cell after these
// characters. It may skip blanks, and accept full-width signs.
const BEFORE_FORMULA = /(^|[;\t\n])(?=(?:(?![\t\r\n])[\p{C}\p{Z}"])*[-=+@－＝＋＠])/gu;
// Without it, Excel does not read the file as UTF-8.
const BYTE_ORDER_MARK = "\ufeff";

function inertText(text: string): string {
  if (text === "-" || isNumber(text)) return text;
  const inert = text
    .replace(CONTROL, (control) => `\\x${control.charCodeAt(0).toString(16).padStart(2, "0")}`)
    .replace(BEFORE_FORMULA, "$1'");
  return /^[\t\r\n]/.test(inert) ? `'${inert}` : inert;
}

function written(cell: Cell): string {
  if (cell === undefined) return "";
  if (typeof cell === "boolean") return String(cell);
  const text = typeof cell === "object" ? cell.digits : String(cell);
  if (typeof cell !== "string" && isNumber(text)) return text; // -Infinity would be a formula.
  return `"${inertText(text).replaceAll('"', '""')}"`;
}

export function csvRow(cells: readonly Cell[]): string {
  return `${cells.map(written).join(",")}\r\n`;
}

/** Returns the start of a file, or a whole file. Its first row is the header. */
export function csvFile(rows: readonly (readonly Cell[])[]): Blob {
  return new Blob([BYTE_ORDER_MARK, ...rows.map(csvRow)]);
}
