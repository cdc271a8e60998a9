/** Reads and writes JSON without changing its numbers. */

const INEXACT_NUMBER = /[:,[]\s*(-0|-?(\d{16}|\d+[.eE]))/;
const STRING_OR_NUMBER = /"[^"\\]*(?:\\.[^"\\]*)*"|-?\d[\d.eE+-]*/g;
const STRING_OR_BRACKET = /"[^"\\]*(?:\\.[^"\\]*)*"|[[\]{}]/g;
// JSON.stringify may overflow the stack for a deeper value.
const DEPTH_MAX = 1_000;
// JSON.parse rounds numbers with more than 15 digits, such as ids, and forgets spellings such as
// 1.0. Only recent browsers have JSON.rawJSON, so such a number becomes a string with this prefix.
// The prefix is random, so that no record can contain it.
const EXACT = `exact-${crypto.getRandomValues(new Uint32Array(4)).join("-")}:`;
const EXACT_NUMBER = new RegExp(`"${EXACT}([^"]*)"`, "g");

function keepDigits(token: string): string {
  return token.startsWith('"') || String(Number(token)) === token ? token : `"${EXACT}${token}"`;
}

function isTooDeep(text: string): boolean {
  if (text.length <= 2 * DEPTH_MAX) return false;
  let depth = 0;
  for (const [token] of text.matchAll(STRING_OR_BRACKET)) {
    if (token === "[" || token === "{") depth += 1;
    else if (token === "]" || token === "}") depth -= 1;
    if (depth > DEPTH_MAX) return true;
  }
  return false;
}

/** Returns undefined if the text is not a JSON object or array, or is nested too deeply. Only
 * `jsonText` and `writeJson` can write the result's values. */
export function parseJson(text: string): object | undefined {
  if (!/^\s*[{[]/.test(text)) return undefined;
  try {
    const rounded = JSON.parse(text); // `keepDigits` relies on valid syntax.
    if (isTooDeep(text)) return undefined;
    if (!INEXACT_NUMBER.test(text)) return rounded;
    return JSON.parse(text.replace(STRING_OR_NUMBER, keepDigits));
  } catch {
    return undefined;
  }
}

/** True for an object or an array. */
export function hasMembers(value: unknown): value is object {
  return typeof value === "object" && value !== null;
}

/** As `JSON.stringify`, with the numbers of `parseJson` as they were written. */
export function writeJson(value: unknown, indent?: number): string {
  return JSON.stringify(value, null, indent).replace(EXACT_NUMBER, "$1");
}

/** True for a number in the result of `parseJson`. */
export function isJsonNumber(value: unknown): boolean {
  return typeof value === "number" || (typeof value === "string" && value.startsWith(EXACT));
}

/** Returns a string without quotes, and any other value as JSON. */
export function jsonText(value: unknown): string {
  return typeof value === "string" && !value.startsWith(EXACT) ? value : writeJson(value);
}
