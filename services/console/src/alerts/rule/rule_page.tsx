/** One rule: its problems, firing groups, definition and history. */

import { type AlertRule, AlertState } from "@millstream/v1/alert_service_pb";
import { Bell, BellOff, Pencil, SearchX, Trash2 } from "lucide-react";
import { type ReactNode, useState } from "react";
import { UserName } from "../../access/user_name";
import { sentence } from "../../api/failure";
import { useFailure } from "../../api/queries";
import { escaped } from "../../text/escapes";
import { duration } from "../../text/numbers";
import { dateTime } from "../../text/times";
import { Button } from "../../ui/button";
import { Card, Page } from "../../ui/layout";
import { Notice, withCode } from "../../ui/notices";
import { Empty, Loaded, Warnings } from "../../ui/states";
import { History } from "../history";
import { watchesConsumers, watchesLines } from "../kinds";
import { windowHref } from "../links";
import { type StoredAlert, useAlerts } from "../queries";
import { StateBadges } from "../state";
import { conditionOf, groupText, measureText } from "../wording";
import { DeleteDialog, MuteDialog, UnmuteDialog } from "./action_dialogs";
import { Backtest } from "./backtest";
import { Firings } from "./firings";
import { RuleDialog } from "./rule_dialog";

const PARENT = { page: "alerts", title: "Alerts" };

export function RulePage({ name }: { name: string }) {
  const query = useAlerts(name);
  const [dialog, setDialog] = useState<ReactNode>();
  // An open dialog keeps its input, even if a colleague deletes the rule.
  if (useFailure(query)?.reason === "UNKNOWN_RESOURCE" && !dialog) {
    return (
      <Page title={name} parent={PARENT}>
        <Empty icon={SearchX} title="There is no such rule">
          <p>It may have been deleted, or you may not have access to its topics.</p>
        </Empty>
        <History name={name} />
      </Page>
    );
  }
  const alert = query.data?.[0];
  const props = { name, revision: alert?.revision, onClose: () => setDialog(undefined) };
  const edit = (rule: AlertRule) =>
    setDialog(<RuleDialog stored={rule} revision={props.revision} onClose={props.onClose} />);
  const actions = alert?.editable && (
    <>
      <Button icon={Pencil} onClick={() => edit(alert.rule)}>
        Edit
      </Button>
      <Button icon={BellOff} onClick={() => setDialog(<MuteDialog {...props} />)}>
        Mute
      </Button>
      {alert.mutedUntilMs > 0 && (
        <Button icon={Bell} onClick={() => setDialog(<UnmuteDialog {...props} />)}>
          Unmute
        </Button>
      )}
      <Button icon={Trash2} onClick={() => setDialog(<DeleteDialog {...props} />)}>
        Delete
      </Button>
    </>
  );
  return (
    <Page
      title={name}
      parent={PARENT}
      badge={alert && <StateBadges alert={alert} />}
      actions={actions}
    >
      <Loaded query={query}>
        {() =>
          alert && (
            <>
              <Status alert={alert} />
              <Definition alert={alert} edit={edit} />
              <History name={name} />
            </>
          )
        }
      </Loaded>
      {dialog}
    </Page>
  );
}

function Status({ alert: { rule, status, mutedUntilMs, muteReason } }: { alert: StoredAlert }) {
  const isFailing = status?.state === AlertState.FAILING;
  return (
    <>
      {status?.error && (
        <Notice tone={isFailing ? "bad" : "warning"}>
          {isFailing && "The rule cannot be evaluated. "}
          {withCode(sentence(status.error))}
        </Notice>
      )}
      {status?.deliveryError && (
        <Notice tone="bad">Cannot notify {withCode(status.deliveryError)}</Notice>
      )}
      <Warnings texts={status?.warnings ?? []} />
      {mutedUntilMs > 0 && (
        <Notice tone="info">
          The rule is muted until {dateTime(mutedUntilMs)}.{" "}
          {muteReason && escaped(sentence(muteReason))}
        </Notice>
      )}
      {!!status?.firing.length && (
        <Card title="Firing now">
          <Firings rule={rule} firings={status.firing} total={status.firingTotal} view="firing" />
        </Card>
      )}
      {!!status?.pending.length && (
        <Card
          title="Pending"
          aside={<span className="muted">These fire after {duration(rule.forMs)}.</span>}
        >
          <Firings
            rule={rule}
            firings={status.pending}
            total={status.pendingTotal}
            view="pending"
          />
        </Card>
      )}
    </>
  );
}

function names(list: string[]): ReactNode {
  return list.length > 0 && <code>{escaped(list.join(", "))}</code>;
}

function Definition({ alert, edit }: { alert: StoredAlert; edit: (rule: AlertRule) => void }) {
  const { rule, status, owner, source, updatedMs, editable } = alert;
  const hasLines = watchesLines(rule.kind);
  const all = watchesConsumers(rule.kind) && "All";
  const facts: Record<string, ReactNode> = {
    Condition: escaped(conditionOf(rule)),
    "Fires after": rule.forMs > 0 && duration(rule.forMs),
    "Keeps firing": rule.keepFiringMs > 0 && `for ${duration(rule.keepFiringMs)}`,
    Reminders: rule.remindMs > 0 && `every ${duration(rule.remindMs)}`,
    Topics: names(rule.topics) || all,
    Groups: names(rule.groupIds) || all,
    Findings: names(rule.findings),
    Ignores: names(rule.ignoredFindings),
    Query: rule.query && <code>{escaped(rule.query)}</code>,
    "Last value":
      status?.value !== undefined &&
      `${measureText(status.value, rule, status.exactValue)} at ${dateTime(status.evaluatedMs)}`,
    Destinations: rule.destinations.join(", ") || "None, so the rule sends no notifications",
    Description: escaped(rule.description),
    Labels: groupText(rule.labels),
    Owner: owner && <UserName user={owner} />,
    Source: source && `${escaped(source)} (applying it again replaces edits made here)`,
  };
  return (
    <Card title="Rule" aside={hasLines && <a href={windowHref(rule)}>Open the search</a>}>
      <dl className="rule-facts">
        {Object.entries(facts).map(
          ([term, value]) =>
            value && (
              <div key={term}>
                <dt>{term}</dt>
                <dd>{value}</dd>
              </div>
            ),
        )}
      </dl>
      {hasLines && (
        <Backtest
          rule={() => rule}
          version={String(updatedMs)}
          onApply={
            editable
              ? ({ forMs, keepFiringMs }) => edit({ ...rule, forMs, keepFiringMs })
              : undefined
          }
        />
      )}
    </Card>
  );
}
