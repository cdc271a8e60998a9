/** Tells the rules on log lines from those on consumers and on the cluster's health. */

import { AlertKind } from "@millstream/v1/alert_service_pb";

/** The event of a rule on lines has no kind, which also counts here. */
export function watchesLines(kind: AlertKind): boolean {
  return kind <= AlertKind.NEW_PATTERN || kind === AlertKind.BELOW;
}

/** True for a rule that compares a count or a statistic of lines with a threshold. */
export function measuresLines(kind: AlertKind): boolean {
  return kind === AlertKind.THRESHOLD || kind === AlertKind.BELOW;
}

export function watchesConsumers(kind: AlertKind): boolean {
  return !watchesLines(kind) && kind !== AlertKind.HEALTH;
}
