/** The results of evaluating a rule, now or in a test. */

import { type AlertFiring, AlertKind, type AlertRule } from "@millstream/v1/alert_service_pb";
import { count, duration } from "../../text/numbers";
import { dateTime } from "../../text/times";
import { withCode } from "../../ui/notices";
import { type Column, Table } from "../../ui/table";
import { GroupLabel } from "../group_label";
import { watchesLines } from "../kinds";
import { linesHref, subjectLink } from "../links";
import { groupText, measureText } from "../wording";

interface Props {
  rule: AlertRule;
  firings: AlertFiring[];
  total: number;
  view: keyof typeof VIEWS;
}

const VIEWS = {
  firing: { table: "groups", start: "Fired" },
  pending: { table: "pending", start: "Pending since" },
  test: { table: "firings", start: "Fired" },
};

export function Firings({ rule, firings, total, view }: Props) {
  const isTest = view === "test";
  const subject: Column<AlertFiring> = {
    title: "Subject",
    cell: ({ group, message }) => (
      <span className="described alert-summary">
        <a className="wrap" href={subjectLink(group).href}>
          <GroupLabel text={groupText(group)} />
        </a>
        <small>{withCode(message)}</small>
      </span>
    ),
  };
  const lines: Column<AlertFiring> = {
    title: "Lines",
    cell: (firing) => (
      <a
        className="wrap"
        href={linesHref({ ...rule, ...firing }, firing.sinceMs, firing.untilMs)}
        // Leaving the page would discard a rule that is not saved.
        target={isTest ? "_blank" : undefined}
      >
        {groupText(firing.group) || "All matching lines"}
      </a>
    ),
  };
  const columns: Column<AlertFiring>[] = [
    watchesLines(rule.kind) ? lines : subject,
    {
      title: VIEWS[view].start,
      cell: ({ sinceMs }) => <span className="alert-time">{dateTime(sinceMs)}</span>,
    },
    {
      title: isTest ? (rule.kind === AlertKind.BELOW ? "Lowest" : "Peak") : "Value",
      cell: ({ value, exactValue }) => measureText(value, rule, exactValue),
      numeric: true,
    },
  ];
  const lasted: Column<AlertFiring> = {
    title: "Duration",
    cell: ({ sinceMs, untilMs }) => (untilMs ? duration(untilMs - sinceMs) : "still firing"),
    numeric: true,
    minor: true,
  };
  return (
    <>
      {total > firings.length && (
        <p className="muted">
          Only {count(firings.length)} of {count(total)} are listed.
        </p>
      )}
      <Table
        name={VIEWS[view].table}
        columns={isTest ? [...columns, lasted] : columns}
        rows={firings}
        rowKey={({ query, group, sinceMs }) => `${sinceMs} ${query} ${JSON.stringify(group)}`}
        empty=""
      />
    </>
  );
}
