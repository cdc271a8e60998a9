/** All rules, with those that need attention first. */

import type { AlertFiring } from "@millstream/v1/alert_service_pb";
import { Bell } from "lucide-react";
import { sentence } from "../api/failure";
import { href } from "../route";
import { escaped } from "../text/escapes";
import { count, counted, UNKNOWN } from "../text/numbers";
import { ago } from "../text/times";
import { Card } from "../ui/layout";
import { withCode } from "../ui/notices";
import { Empty, Loaded } from "../ui/states";
import { type Column, FilterBox, Table, useFilter } from "../ui/table";
import { watchesLines } from "./kinds";
import { type StoredAlert, useAlerts } from "./queries";
import { StateBadges, stateOf } from "./state";
import { conditionOf, groupText, measureText } from "./wording";

const GROUPS_MAX = 3;
export const RULE_COLUMNS: Column<StoredAlert>[] = [
  { title: "Rule", cell: (alert) => <Summary alert={alert} />, sortKey: ({ rule }) => rule.name },
  {
    title: "State",
    cell: (alert) => <StateBadges alert={alert} />,
    sortKey: (alert) => stateOf(alert).rank,
  },
  {
    title: "Value",
    cell: ({ rule, status }) => measureText(status?.value, rule, status?.exactValue),
    sortKey: ({ status }) => status?.value,
    numeric: true,
  },
  {
    title: "Changed",
    cell: ({ status }) => (status?.sinceMs ? ago(status.sinceMs) : UNKNOWN),
    sortKey: ({ status }) => status?.sinceMs,
    minor: true,
  },
  {
    title: "Destinations",
    cell: ({ rule }) => (
      <span className="wrap">
        {rule.destinations.join(", ") || <span className="muted">none</span>}
      </span>
    ),
    minor: true,
  },
];

export function RuleList() {
  const matches = useFilter();
  return (
    <Loaded query={useAlerts()}>
      {(all) =>
        all.length ? (
          <Card title={counted(all.length, "rule")} aside={<FilterBox label="Filter the rules" />}>
            <Table
              name="rules"
              columns={RULE_COLUMNS}
              rows={all.filter((alert) =>
                [
                  alert.rule.name,
                  alert.rule.query,
                  ...alert.rule.topics,
                  ...alert.rule.groupIds,
                  stateOf(alert).title,
                ].some(matches),
              )}
              rowKey={({ rule }) => rule.name}
              sort="State"
              empty="No rule matches the filter."
            />
          </Card>
        ) : (
          <Card>
            <Empty icon={Bell} title="There are no alert rules that you can see">
              <p>
                A rule notifies you when a search finds too many lines, no lines, or a new kind of
                error. Rules can also watch consumers and the cluster's health. Create a rule here,
                or from any search on the Logs page.
              </p>
            </Empty>
          </Card>
        )
      }
    </Loaded>
  );
}

/** Only a rule on consumers or health has sentences. The value already shows their severity. */
function firingText({ group, message }: AlertFiring): string {
  return message.replace(/^(Warning|Critical): /, "") || groupText(group);
}

/** Describes the first groups, or returns an empty string for a rule without groups. */
function groupsText(firings: AlertFiring[], total: number): string {
  const groups = firings.slice(0, GROUPS_MAX).map(firingText);
  if (!groups.some(Boolean)) return "";
  const more = total - groups.length;
  return groups.join("; ") + (more > 0 ? ` and ${count(more)} more` : "");
}

function Summary({ alert: { rule, status } }: { alert: StoredAlert }) {
  const firing = status && groupsText(status.firing, status.firingTotal);
  const pending = status && groupsText(status.pending, status.pendingTotal);
  // A backtick in the value of a log field does not mark code.
  const show = watchesLines(rule.kind) ? String : withCode;
  // The rule's page has all warnings.
  const [warning, ...others] = status?.warnings ?? [];
  return (
    <span className="described alert-summary">
      <a className="name" href={href("alerts", rule.name)}>
        {rule.name}
      </a>
      <small>{escaped(conditionOf(rule))}</small>
      {firing && <small className="bad">{show(firing)}</small>}
      {pending && <small className="warning">Pending: {show(pending)}</small>}
      {status?.error && <small className="warning">{withCode(sentence(status.error))}</small>}
      {status?.deliveryError && (
        <small className="warning">Cannot notify {withCode(status.deliveryError)}</small>
      )}
      {warning && (
        <small className="warning">
          {withCode(sentence(warning))}
          {others.length > 0 && ` (${counted(others.length, "more warning")})`}
        </small>
      )}
    </span>
  );
}
