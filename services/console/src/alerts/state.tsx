/** Shows the state of rules. */

import { type Alert, AlertState } from "@millstream/v1/alert_service_pb";
import { Badge, type Tone } from "../ui/layout";
import { useAlerts } from "./queries";

const DOT_REFRESH_MS = 15_000;
const UNKNOWN = { title: "Unknown", tone: "neutral", rank: 2 } as const;
const STATES: Partial<Record<AlertState, { title: string; tone: Tone; rank: number }>> = {
  [AlertState.FIRING]: { title: "Firing", tone: "bad", rank: 0 },
  [AlertState.FAILING]: { title: "Failing", tone: "warning", rank: 1 },
  [AlertState.OK]: { title: "OK", tone: "ok", rank: 3 },
};

export function stateOf({ status }: Alert) {
  return (status && STATES[status.state]) ?? UNKNOWN;
}

/** True if the condition holds for a group that has not yet waited long enough to fire. */
export function isPending({ status }: Alert): boolean {
  return !!status?.pendingTotal;
}

export function StateBadges({ alert }: { alert: Alert }) {
  const { title, tone } = stateOf(alert);
  return (
    <span className="alert-badges">
      {!(isPending(alert) && tone === "ok") && <Badge tone={tone}>{title}</Badge>}
      {isPending(alert) && <Badge tone="warning">Pending</Badge>}
      {alert.mutedUntilMs > 0 && <Badge tone="neutral">Muted</Badge>}
    </span>
  );
}

/** Marks the link in the navigation while a rule that is not muted fires or fails. */
export function AttentionDot() {
  const { data = [] } = useAlerts("", { refetchInterval: DOT_REFRESH_MS });
  const tones = data.filter((alert) => !alert.mutedUntilMs).map((alert) => stateOf(alert).tone);
  const tone = (["bad", "warning"] as const).find((urgent) => tones.includes(urgent));
  return tone && <span className={`dot ${tone}`} role="img" aria-label="need attention" />;
}
