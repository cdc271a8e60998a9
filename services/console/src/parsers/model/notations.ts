/** The notations in which a format can be written. */

import { type Parser, ParserSyntax } from "@millstream/v1/parser_service_pb";
import { quoted } from "../../logs/model/query";

export type Format = Pick<Parser, "syntax" | "format">;

/** A format applies to the current search only, or is stored as a parser. */
export type Scope = "search" | "parser";

// `sign` recognizes a pasted format. Later notations take precedence.
export const NOTATIONS = [
  {
    syntax: ParserSyntax.PATTERN,
    title: "Pattern",
    example: "<time>|<level>|<order>|<message>",
    hint: "<name> is a field, and <_> skips a part.",
    sign: /<\w+>/,
  },
  {
    syntax: ParserSyntax.REGEX,
    title: "Regular expression",
    example: String.raw`took (?P<ms>\d+) ms`,
    hint: "Each named group of the RE2 expression is a field.",
    sign: /\(\?P?<\w+>/,
  },
  {
    syntax: ParserSyntax.NGINX,
    title: "nginx",
    example: '$remote_addr [$time_local] "$request" $status',
    hint: "Paste the log_format from nginx’s configuration.",
    sign: /\$(remote_addr|request|status|time_)/,
  },
  {
    syntax: ParserSyntax.LOGBACK,
    title: "Logback or Log4j",
    example: "%d [%thread] %-5level %logger - %msg%n",
    hint: "Paste the pattern from the program’s configuration.",
    sign: /%(m|msg|message)\b/,
  },
  {
    syntax: ParserSyntax.PYTHON,
    title: "Python logging",
    example: "%(asctime)s %(levelname)s %(message)s",
    hint: "Paste the format of the program’s logging.Formatter.",
    sign: /%\(\w+\)|\{(message|levelname)\b/,
  },
];

export function notationOf(syntax: ParserSyntax) {
  return NOTATIONS.find((notation) => notation.syntax === syntax);
}

export function likelySyntax(format: string): ParserSyntax | undefined {
  return NOTATIONS.findLast(({ sign }) => sign.test(format))?.syntax;
}

/** Returns the term that gives a search the fields of a format. Throws an error for a notation
 * that queries do not have. */
export function extractTerm({ syntax, format }: Format): string {
  if (syntax === ParserSyntax.PATTERN) return `extract=<${quoted(format)}>`;
  if (syntax === ParserSyntax.REGEX) return `extract_regex=<${quoted(format)}>`;
  throw new Error("This notation needs a parser. For one search, use a pattern or an expression");
}

/** Returns the names of the fields in a pattern or a regular expression. */
export function fieldNames({ syntax, format }: Format): string[] {
  const field = syntax === ParserSyntax.REGEX ? /\\.|\(\?P?<([^>]+)>/g : /\\.|<([^>]+)>/g;
  const names = [...format.matchAll(field)].map(([, name]) => name ?? "_");
  return [...new Set(names)].filter((name) => name !== "_");
}
