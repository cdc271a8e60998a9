/** Reads a rule from its form. The broker validates the rule. */

import { create } from "@bufbuild/protobuf";
import { type AlertRule, AlertRuleSchema } from "@millstream/v1/alert_service_pb";
import { topicList } from "../../logs/model/query";
import { pairsOf, textOf } from "../../ui/fields";
import { parseDelay, parseDuration } from "../wording";

/** The form has only the fields that apply to the rule's kind. */
export function ruleOf(form: FormData): AlertRule {
  const text = (name: string) => textOf(form, name).trim();
  return create(AlertRuleSchema, {
    name: text("name"),
    topics: topicList(text("topics")),
    query: text("query"),
    kind: Number(text("kind")),
    windowMs: parseDuration(text("window"), "Within"),
    above: Number(text("above")),
    statistic: text("statistic"),
    groupBy: text("groupBy")
      .split(/\s*,\s*/)
      .filter(Boolean),
    baselineMs: text("baseline") ? parseDuration(text("baseline"), "Baseline") : 0n,
    forMs: parseDelay(text("fireAfter"), "Fire after"),
    keepFiringMs: parseDelay(text("keepFiring"), "Keep firing"),
    remindMs: parseDelay(text("remind"), "Remind every"),
    destinations: form.getAll("destinations").map(String),
    labels: Object.fromEntries(pairsOf(form, "labels")),
    description: textOf(form, "description"),
  });
}
