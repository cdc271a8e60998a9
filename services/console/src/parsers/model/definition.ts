/** The settings of a parser besides its format. */

import { create } from "@bufbuild/protobuf";
import { type Parser, ParserSchema, ParserSyntax } from "@millstream/v1/parser_service_pb";
import type { Line } from "../../logs/model/line";
import { LOG_TOPICS, termFor, topicList } from "../../logs/model/query";

const NAME_LENGTH_MAX = 100;

/** A parser as the texts of its form. */
export type Draft = Omit<Parser, "topics" | "levels"> & { topics: string; levels: string };

export function draftOf(parser: Parser): Draft {
  const levels = Object.entries(parser.levels).map((pair) => pair.join("="));
  return { ...parser, topics: parser.topics.join(", "), levels: levels.toSorted().join(", ") };
}

/** A parser that starts from a line selects the line's topic and service. */
export function newDraft(line?: Line): Draft {
  const service = line?.core?.service;
  return draftOf(
    create(ParserSchema, {
      name: line?.source.replace(/[^\w.-]+/g, "-").slice(0, NAME_LENGTH_MAX),
      topics: [line?.topic ?? LOG_TOPICS],
      where: service && termFor({ name: "service", value: service }),
      syntax: ParserSyntax.PATTERN,
    }),
  );
}

/** Throws an error if the names of the levels are malformed. */
export function parserOf(draft: Draft): Parser {
  const entries = draft.levels.split(",").filter((entry) => entry.trim());
  const levels = entries.map((entry) => {
    const [, own, standard] = /^([^=]+?)\s*=\s*(\w+)$/.exec(entry.trim()) ?? [];
    if (!own) throw new Error(`Write level names as E=error, W=warning, not as ${entry.trim()}`);
    return [own, standard];
  });
  return { ...draft, topics: topicList(draft.topics), levels: Object.fromEntries(levels) };
}
