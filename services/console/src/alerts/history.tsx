/** Past firings, resolutions and failures, with links to their lines or subjects. */

import { type AlertEvent, AlertEventKind } from "@millstream/v1/alert_service_pb";
import { keepPreviousData, useQuery } from "@tanstack/react-query";
import { alerts } from "../api/clients";
import { placeId } from "../logs/model/line";
import { href, setParams, useRoute } from "../route";
import { count } from "../text/numbers";
import { dateTime } from "../text/times";
import { Button } from "../ui/button";
import { Badge, Card, type Tone } from "../ui/layout";
import { withCode } from "../ui/notices";
import { Loaded } from "../ui/states";
import { type Column, Table } from "../ui/table";
import { GroupLabel } from "./group_label";
import { watchesLines } from "./kinds";
import { linesHref, subjectLink } from "./links";
import { type StoredAlert, useAlerts } from "./queries";
import { eventGroupText, type Measure, measureText } from "./wording";

const LIMITS = [100, 1_000, 10_000] as const;
/** A longer list is reloaded less often. */
const REFRESH_MS_PER_EVENT = 30;
const KINDS: Partial<Record<AlertEventKind, [string, Tone]>> = {
  [AlertEventKind.FIRING]: ["Fired", "bad"],
  [AlertEventKind.RESOLVED]: ["Resolved", "ok"],
  [AlertEventKind.FAILING]: ["Failed", "warning"],
  [AlertEventKind.RECOVERED]: ["Recovered", "ok"],
};

/** The history of all rules, or of the rule with a name. */
export function History({ name = "" }: { name?: string }) {
  const wanted = Number(useRoute().params.get("events"));
  const limit = LIMITS.find((choice) => choice === wanted) ?? LIMITS[0];
  const nextLimit = LIMITS.find((choice) => choice > limit);
  const query = useQuery({
    queryKey: ["alert history", name, limit],
    queryFn: ({ signal }) => alerts.listAlertHistory({ name, limit }, { signal }),
    placeholderData: keepPreviousData,
    refetchInterval: limit * REFRESH_MS_PER_EVENT,
  });
  const stored = useAlerts(name).data ?? [];
  const columns: Column<AlertEvent>[] = [
    { title: "Time", cell: ({ timeMs }) => <span className="alert-time">{dateTime(timeMs)}</span> },
    { title: "Event", cell: (event) => <Kind event={event} /> },
    { title: "Details", cell: (event) => <Details event={event} showsRule={!name} /> },
    {
      title: "Value",
      cell: (event) => measureText(event.value, measureOf(event, stored), event.exactValue),
      numeric: true,
      minor: true,
    },
  ];
  const aside = query.data?.limitReached && (
    <div className="actions">
      <span className="muted">These are the latest {count(query.data.events.length)} events.</span>
      {nextLimit && (
        <Button onClick={() => setParams({ events: String(nextLimit) })}>Load older events</Button>
      )}
    </div>
  );
  return (
    <Card title="History" aside={aside}>
      <Loaded query={query}>
        {({ events }) => (
          <Table
            name="events"
            columns={columns}
            rows={events}
            rowKey={({ id, timeMs, muted }) => `${id} ${timeMs} ${muted}`}
            empty="There are no events."
          />
        )}
      </Loaded>
    </Card>
  );
}

/** An event lacks the statistic, so it is known only if the rule has not changed since. */
function measureOf(event: AlertEvent, stored: readonly StoredAlert[]): Measure {
  const unchanged = stored.find(
    ({ rule, updatedMs }) => rule.name === event.rule && updatedMs <= event.timeMs,
  );
  return { kind: event.ruleKind, statistic: unchanged?.rule.statistic ?? "" };
}

function Kind({ event }: { event: AlertEvent }) {
  const [title, tone] = KINDS[event.kind] ?? ["Other", "neutral"];
  return (
    <span className="alert-badges">
      <Badge tone={tone}>{title}</Badge>
      {event.muted && <Badge tone="neutral">Muted</Badge>}
    </span>
  );
}

function Details({ event, showsRule }: { event: AlertEvent; showsRule: boolean }) {
  const linkTo = (open = "") => linesHref(event, event.timeMs, event.timeMs, { open });
  const hasFired = event.kind === AlertEventKind.FIRING;
  const hasLines = watchesLines(event.ruleKind);
  const subject = Object.keys(event.group).length > 0 && subjectLink(event.group);
  return (
    <span className="described alert-summary">
      {showsRule && (
        <a className="name" href={href("alerts", event.rule)}>
          {event.rule}
        </a>
      )}
      <span>
        <GroupLabel text={eventGroupText(event.group)} />
      </span>
      <small>{withCode(event.message)}</small>
      {hasFired && !hasLines && subject && (
        <span className="links">
          <a href={subject.href}>{subject.title}</a>
        </span>
      )}
      {hasFired && hasLines && (
        <span className="links">
          <a href={linkTo()}>Show the lines</a>
          {event.samples.map(placeId).map((place, index) => (
            <a key={place} href={linkTo(place)}>
              Sample {index + 1}
            </a>
          ))}
        </span>
      )}
    </span>
  );
}
