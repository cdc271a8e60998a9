/** Converts between a policy and the texts of its form. */

import { create, type MessageInitShape } from "@bufbuild/protobuf";
import { type Policy, PolicySchema } from "@millstream/v1/policy_service_pb";
import type { LogPattern } from "@millstream/v1/search_patterns_pb";
import { canFilter, LOG_TOPICS, narrowed, termFor, topicList } from "../../logs/model/query";
import { joinNames, splitNames } from "../../logs/model/view";

const SUGGESTED_NAME_WORDS_MAX = 4;
const SUGGESTED_NAME_LENGTH_MAX = 40;

export type Action = "mask" | "drop" | "sample";

/** A draft has the settings of all actions, so that switching between them loses no input. */
export interface Draft {
  name: string;
  topics: string;
  where: string;
  action: Action;
  detectors: string[];
  /** Separated by commas. */
  fields: string;
  /** One on each line. */
  regexes: string;
  hash: boolean;
  passBinary: boolean;
  keptPercent: string;
}

export const NEW_DRAFT: Draft = {
  name: "",
  topics: LOG_TOPICS,
  where: "",
  action: "mask",
  detectors: [],
  fields: "",
  regexes: "",
  hash: false,
  passBinary: false,
  keptPercent: "10",
};

/** Moves the decimal point without a rounding error: 0.07 * 100 would be 7.000000000000001. */
function shifted(value: number, digits: number): number {
  const [mantissa, exponent] = value.toExponential().split("e");
  return Number(`${mantissa}e${Number(exponent) + digits}`);
}

export function percentText(share: number): string {
  return String(shifted(share, 2));
}

/** Version 0.5.0 stored the line break that ends a YAML block. An escape would make it permanent. */
function oneLineRegex(regex: string): string {
  const trimmed = regex.replace(/([^\\\r\n])[\r\n]+$/, "$1");
  return trimmed.replaceAll("\r", "\\r").replaceAll("\n", "\\n");
}

export function draftOf({ name, topics, where, action }: Policy): Draft {
  const draft = { ...NEW_DRAFT, name, topics: topics.join(", "), where };
  if (action.case === "sample") {
    return { ...draft, action: "sample", keptPercent: percentText(action.value.keptShare) };
  }
  if (action.case !== "mask") return { ...draft, action: "drop" };
  const { detectors, fields, regexes, hash, passBinary } = action.value;
  const lines = regexes.map(oneLineRegex);
  const texts = { fields: joinNames(fields), regexes: lines.join("\n") };
  return { ...draft, ...texts, detectors, hash, passBinary };
}

/** Returns a policy that drops some lines. Its name consists of the first words of `title`. */
export function dropDraft(title: string, topics: readonly string[], where: string): Draft {
  const words = title.toLowerCase().match(/[a-z0-9]+/g) ?? [];
  const name = words.slice(0, SUGGESTED_NAME_WORDS_MAX).join("-");
  return {
    ...NEW_DRAFT,
    name: name.slice(0, SUGGESTED_NAME_LENGTH_MAX),
    topics: topics.join(", "),
    where,
    action: "drop",
  };
}

/** Dropped lines cannot be restored, so the policy selects only the topic and the service of the
 * pattern's example. The pattern's own condition includes its level. */
export function patternDraft({ template, condition, example }: LogPattern): Draft {
  const service = { name: "service", value: example?.service ?? "", searchable: true };
  const hasService = service.value !== "" && canFilter(service);
  const where = hasService ? narrowed(condition, termFor(service)) : condition;
  return dropDraft(template, [example?.topic ?? LOG_TOPICS], where);
}

function actionOf(draft: Draft): MessageInitShape<typeof PolicySchema>["action"] {
  if (draft.action === "drop") return { case: "drop", value: {} };
  if (draft.action === "sample") {
    const keptShare = shifted(Number(draft.keptPercent), -2);
    return { case: "sample", value: { keptShare } };
  }
  const fields = splitNames(draft.fields).map((name) => name.trim());
  const value = {
    detectors: draft.detectors,
    fields: fields.filter(Boolean),
    regexes: draft.regexes.split("\n").filter((line) => line.trim()),
    hash: draft.hash,
    passBinary: draft.passBinary,
  };
  return { case: "mask", value };
}

export function policyOf(draft: Draft): Policy {
  return create(PolicySchema, {
    name: draft.name.trim(),
    topics: topicList(draft.topics),
    where: draft.where.trim(),
    action: actionOf(draft),
  });
}
