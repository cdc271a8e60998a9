/** Splits a line into the parts that a user can mark, and guesses which of them vary between lines. */

const CLOCK = String.raw`\d\d?:\d\d:\d\d(?:[.,]\d+|:\d{3})?(?!\d)(?:Z| ?[+-]\d\d:?\d\d\b)?`;
const MONTH = "(?:Jan|Feb|Mar|Apr|May|Jun|Jul|Aug|Sep|Oct|Nov|Dec)";
const WEEKDAY = "(?:Mon|Tue|Wed|Thu|Fri|Sat|Sun)";
const DATE = [
  String.raw`\d{4}[-/.]\d\d[-/.]\d\d`,
  String.raw`\d\d?[-/.]\d\d?[-/.]\d{4}`,
  String.raw`\d\d?[-/ ]${MONTH}[-/ ]\d{4}`,
  String.raw`${MONTH} +\d\d?\b`,
].join("|");
const WORD = String.raw`[\p{L}\p{M}\p{N}_]+`;
const UNIT = "(?:[nuµm]?s|min|[mhd]|[kKMGT]?i?B)";

// The first kind that matches applies.
const KINDS = {
  time: String.raw`(?:${WEEKDAY},? )?(?:${DATE})(?:[T :_]${CLOCK})?|(?:\d{8}[-T ])?${CLOCK}`,
  level: String.raw`(?:TRACE|DEBUG|INFO|NOTICE|WARN(?:ING)?|ERROR|SEVERE|CRITICAL|FATAL)\b`,
  method: String.raw`(?:GET|HEAD|POST|PUT|PATCH|DELETE|OPTIONS)\b`,
  path: String.raw`(?<![\p{L}\p{N}])(?:https?:/)?/[^\s"'|,;<>()[\]]*`,
  number: String.raw`(?:(?<!\w)-)?\d+(?:\.\d+)?(?=${UNIT}?(?![.@-]?${WORD}))`,
  word: `${WORD}(?:[.@-]${WORD})*`,
  space: " +",
  sign: ".",
};
const NAMES = Object.keys(KINDS) as Kind[];
const PART = new RegExp(NAMES.map((kind) => `(?<${kind}>${KINDS[kind]})`).join("|"), "gsu");
// A word is probably a value if it follows `=`, or fills a column, brackets or quotes.
const AROUND_VALUE = /^(=.?|[|\t;]{1,2}|\[\]|\(\)|""|''|,,)$/s;

type Kind = keyof typeof KINDS;

export interface Part {
  text: string;
  kind: Kind;
  /** True if other lines of the same format probably have another text here. */
  varies: boolean;
}

export function partsOf(line: string): Part[] {
  return [...line.matchAll(PART)].map(({ 0: text, groups, index }) => {
    const kind = NAMES.find((name) => groups?.[name] !== undefined) ?? "sign";
    if (kind !== "word") return { text, kind, varies: kind !== "space" && kind !== "sign" };
    const before = /([^ ]?) *$/.exec(line.slice(0, index))?.[1] ?? "";
    const after = /[^ ]/.exec(line.slice(index + text.length))?.[0] ?? "";
    const looksLikeValue = /[\d.@]/.test(text) || AROUND_VALUE.test(before + after);
    return { text, kind, varies: looksLikeValue && after !== "=" };
  });
}

export function joined(parts: readonly { text: string }[]): string {
  return parts.map(({ text }) => text).join("");
}

export function isSeparator({ kind }: Part): boolean {
  return kind === "space" || kind === "sign";
}

export function isUnit({ text }: Part): boolean {
  return new RegExp(`^${UNIT}$`).test(text);
}
