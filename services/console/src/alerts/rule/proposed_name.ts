/** Proposes a name for a new rule, such as `checkout-errors`. */

import { AlertKind } from "@millstream/v1/alert_service_pb";
import { requiredTerms, topicList } from "../../logs/model/query";

const WORDS_LENGTH_MAX = 40;
const PHRASE = /"([\w ./-]+)"/g;
const LEVEL = /^level(?:>=|=+)(error|warning)$/i;
/** A word, or a value that a field must have. */
const WANTED = /^(?:[\w@.]+=+)?([\w./*-]{2,})$/;
const ENDINGS: Partial<Record<AlertKind, string>> = {
  [AlertKind.SILENCE]: "silent",
  [AlertKind.NEW_PATTERN]: "new-patterns",
};
const OBSERVED_NAMES: Partial<Record<AlertKind, string>> = {
  [AlertKind.LAG]: "lag",
  [AlertKind.BACKLOG]: "backlog",
  [AlertKind.STUCK]: "stuck",
  [AlertKind.RETENTION]: "retention",
  [AlertKind.DEAD_LETTERS]: "new-dead-letters",
  [AlertKind.HEALTH]: "health",
};

interface Condition {
  kind: AlertKind;
  topics: string;
  query: string;
  statistic: string;
  groupIds?: string;
}

function slug(words: string[]): string {
  const parts = words.flatMap((word) => word.toLowerCase().match(/[a-z0-9]+/g) ?? []);
  return [...new Set(parts)].join("-").slice(0, WORDS_LENGTH_MAX).replace(/-$/, "");
}

function nameForLines(condition: Condition): string {
  const { kind, query, statistic } = condition;
  const [topic = "", ...otherTopics] = topicList(condition.topics);
  const source = otherTopics.length ? "" : topic.replace(/^@?logs\b/, "");
  const terms = requiredTerms(query.replace(PHRASE, (_, text) => text.replaceAll(" ", "-")));
  const words = terms
    .filter((term) => !LEVEL.test(term) && term !== "AND" && term !== "NOT")
    .flatMap((term) => WANTED.exec(term)?.[1] ?? []);
  const levels = terms.flatMap((term) => LEVEL.exec(term)?.[1]?.concat("s") ?? []);
  const ending =
    ENDINGS[kind] ?? (slug([statistic]) || slug(levels) || (slug(words) ? "" : "lines"));
  const side = kind === AlertKind.BELOW ? "low" : "";
  return [slug([source, ...words]), ending, side].filter(Boolean).join("-").slice(0, 60);
}

export function proposedName(condition: Condition, taken: readonly string[]): string {
  const { kind, groupIds, topics } = condition;
  const ending = OBSERVED_NAMES[kind];
  const subject = kind === AlertKind.HEALTH ? "" : slug([groupIds || topics]);
  const base = ending ? [subject, ending].filter(Boolean).join("-") : nameForLines(condition);
  let name = base;
  for (let number = 2; taken.includes(name); number++) name = `${base}-${number}`;
  return name;
}
