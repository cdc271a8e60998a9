/** Checks what the application passes in: JavaScript has no compiler that does. */

import { MillstreamError, type Reason } from "./error.js";

/** What a value must be: in words, and as a test. */
export type Rule = readonly [string, (value: unknown) => boolean];
export type Rules<T> = { readonly [Name in keyof Required<T>]: Rule };

/** The default maximum is that of Node's timers. */
export function integer(min: number, max = 2 ** 31 - 1): Rule {
  return [
    `an integer from ${min} to ${max}`,
    (value) => typeof value === "number" && Number.isInteger(value) && value >= min && value <= max,
  ];
}

export const TEXT: Rule = [
  "a non-empty string",
  (value) => typeof value === "string" && value !== "",
];
export const TOPIC: Rule = [
  'a name of 1 to 249 letters, digits, ".", "_" or "-"',
  (value) => typeof value === "string" && /^(?!\.\.?$)[\w.-]{1,249}$/.test(value),
];
export const SIGNAL: Rule = ["an AbortSignal", (value) => value instanceof AbortSignal];

export function isPlainObject(value: unknown): value is Record<string, unknown> {
  return Object.prototype.toString.call(value) === "[object Object]";
}

/** Returns the fields that are set. Unknown ones are refused: most are misspelt. */
export function checked<T extends object>(
  reason: Reason,
  what: string,
  given: T,
  rules: Rules<T>,
  required: readonly (keyof T & string)[] = [],
): T {
  if (!isPlainObject(given)) throw new MillstreamError(reason, `${what} must be a plain object`);
  const set: Record<string, unknown> = {};
  for (const [name, value] of Object.entries(given)) {
    if (!Object.hasOwn(rules, name)) {
      const known = Object.keys(rules).join(", ");
      throw new MillstreamError(reason, `${what} cannot have "${name}", only ${known}`);
    }
    if (value === undefined) continue;
    const [words, test] = rules[name as keyof T];
    if (!test(value)) throw new MillstreamError(reason, `${name} must be ${words}`);
    set[name] = value;
  }
  const missing = required.find((name) => !(name in set));
  if (missing) throw new MillstreamError(reason, `${what} must have "${missing}"`);
  return set as T;
}
