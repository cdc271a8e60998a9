/** Converts between a rule and the texts of its form. The broker validates the rule. */

import { create } from "@bufbuild/protobuf";
import { AlertKind, type AlertRule, AlertRuleSchema } from "@millstream/v1/alert_service_pb";
import { topicList } from "../../logs/model/query";
import { pairsOf, textOf } from "../../ui/fields";
import { measuresLines, watchesLines } from "../kinds";
import { durationInput, durationMs, parseDelay, parseDuration } from "../wording";

const LONG_WINDOW_MS = 120_000n;
const WITHOUT_WINDOW = [AlertKind.BACKLOG, AlertKind.STUCK, AlertKind.HEALTH];

export type Draft = ReturnType<typeof draftOf>;
export type TextField = Exclude<keyof Draft, "kind">;
type Delays = ReturnType<typeof delaysOf>;

export function delaysOf(rule: Pick<AlertRule, "forMs" | "keepFiringMs">) {
  return { fireAfter: durationInput(rule.forMs), keepFiring: durationInput(rule.keepFiringMs) };
}

/**
 * Returns the delays that the form proposes. Without them, a value near a threshold would flap.
 * A single burst holds for one window, so a short window gets no delay that could hide it.
 */
export function delaysOfNewRule({ kind, window }: Draft): Delays {
  // The restart of a node causes findings for a short time.
  if (kind === AlertKind.HEALTH) return { fireAfter: "5m", keepFiring: "5m" };
  if (!measuresLines(kind)) return { fireAfter: "", keepFiring: "" };
  const isLong = (durationMs(window) ?? 0n) >= LONG_WINDOW_MS;
  return { fireAfter: isLong ? "1m" : "", keepFiring: "10m" };
}

export function draftOf(rule: AlertRule) {
  const labels = Object.entries(rule.labels).map((pair) => pair.join("="));
  return {
    name: rule.name,
    kind: rule.kind,
    topics: rule.topics.join(", "),
    query: rule.query,
    groupIds: rule.groupIds.join(", "),
    findings: rule.findings.join(", "),
    ignoredFindings: rule.ignoredFindings.join(", "),
    above: rule.exactAbove || String(rule.above),
    below: rule.kind === AlertKind.BELOW ? rule.exactBelow || String(rule.below) : "1",
    window: durationInput(rule.windowMs),
    statistic: rule.statistic,
    groupBy: rule.groupBy.join(", "),
    baseline: durationInput(rule.baselineMs),
    ...delaysOf(rule),
    remind: durationInput(rule.remindMs),
    description: rule.description,
    labels: labels.toSorted().join("\n"),
  };
}

/** True if a rule of the draft's kind has a threshold, a window or an option. */
export function hasField({ kind, groupBy }: Draft, field: TextField): boolean {
  const isPattern = kind === AlertKind.NEW_PATTERN;
  if (field === "window") return !WITHOUT_WINDOW.includes(kind);
  if (field === "above") return kind === AlertKind.THRESHOLD || kind === AlertKind.BACKLOG;
  if (field === "below") return kind === AlertKind.BELOW;
  if (field === "statistic") return measuresLines(kind);
  if (field === "groupBy") return watchesLines(kind) && !isPattern;
  if (field === "fireAfter") return !isPattern;
  const expectsLines = kind === AlertKind.SILENCE || kind === AlertKind.BELOW;
  if (field === "baseline") return isPattern || (expectsLines && !!groupBy.trim());
  return true;
}

export function windowLabel(kind: AlertKind): string {
  return kind === AlertKind.LAG ? "Longer than" : "Within";
}

/** The form has only the fields that apply to the rule's kind. */
export function ruleOf(form: FormData): AlertRule {
  const text = (name: string) => textOf(form, name).trim();
  const list = (name: string) =>
    text(name)
      .split(/\s*,\s*/)
      .filter(Boolean);
  // A double holds 15 digits. A number field also accepts ".5", but the broker does not.
  const digits = (name: string) =>
    text(name).length > 15 ? text(name).replace(/(?<=^-?)\./, "0.") : "";
  const kind = Number(text("kind"));
  return create(AlertRuleSchema, {
    name: text("name"),
    topics: watchesLines(kind) ? topicList(text("topics")) : list("topics"),
    query: text("query"),
    kind,
    groupIds: list("groupIds"),
    findings: list("findings"),
    ignoredFindings: list("ignoredFindings"),
    windowMs: form.has("window") ? parseDuration(text("window"), windowLabel(kind)) : 0n,
    above: Number(text("above")),
    exactAbove: digits("above"),
    below: Number(text("below")),
    exactBelow: digits("below"),
    statistic: text("statistic"),
    groupBy: list("groupBy"),
    baselineMs: text("baseline") ? parseDuration(text("baseline"), "Baseline") : 0n,
    forMs: parseDelay(text("fireAfter"), "Fire after"),
    keepFiringMs: parseDelay(text("keepFiring"), "Keep firing"),
    remindMs: parseDelay(text("remind"), "Remind every"),
    destinations: form.getAll("destinations").map(String),
    labels: Object.fromEntries(pairsOf(form, "labels")),
    description: textOf(form, "description"),
  });
}
