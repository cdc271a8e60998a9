/** The delays and the reminder of a rule, as a part of its form. */

import { AlertKind, type AlertRule } from "@millstream/v1/alert_service_pb";
import { Input } from "../../ui/fields";
import { durationInput, durationMs } from "../wording";

const LONG_WINDOW_MS = 120_000n;

/** The texts of the fields for a rule's delays. */
export interface Delays {
  fireAfter: string;
  keepFiring: string;
}

export function delaysOf(rule: Pick<AlertRule, "forMs" | "keepFiringMs">): Delays {
  return { fireAfter: durationInput(rule.forMs), keepFiring: durationInput(rule.keepFiringMs) };
}

/**
 * Returns the delays that the form proposes. Without them, a value near a threshold would flap.
 * A single burst holds for one window, so a short window gets no delay that could hide it.
 */
export function delaysOfNewRule(kind: AlertKind, window: string): Delays {
  if (kind !== AlertKind.THRESHOLD) return { fireAfter: "", keepFiring: "" };
  const isLong = (durationMs(window) ?? 0n) >= LONG_WINDOW_MS;
  return { fireAfter: isLong ? "1m" : "", keepFiring: "10m" };
}

interface Props {
  kind: AlertKind;
  delays: Delays;
  onChange: (changed: Partial<Delays>) => void;
  initialRemindMs: bigint;
}

export function TimingFields({ kind, delays, onChange, initialRemindMs }: Props) {
  return (
    <div className="field-row rule-condition">
      {kind !== AlertKind.NEW_PATTERN && (
        <Input
          label="Fire after"
          name="fireAfter"
          value={delays.fireAfter}
          onChange={(event) => onChange({ fireAfter: event.target.value })}
          placeholder="At once"
          hint="How long the condition must hold before the rule fires."
        />
      )}
      <Input
        label="Keep firing"
        name="keepFiring"
        value={delays.keepFiring}
        onChange={(event) => onChange({ keepFiring: event.target.value })}
        placeholder="Resolve at once"
        hint="How long the condition must be absent before the rule resolves."
      />
      <Input
        label="Remind every"
        name="remind"
        defaultValue={durationInput(initialRemindMs)}
        placeholder="No reminders"
        hint="Notifies again while the rule fires."
      />
    </div>
  );
}
