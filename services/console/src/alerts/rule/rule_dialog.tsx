/** Creates a rule from a search, or edits a stored rule. */

import { create } from "@bufbuild/protobuf";
import { AlertKind, type AlertRule, AlertRuleSchema } from "@millstream/v1/alert_service_pb";
import { AclOperation } from "@millstream/v1/security_service_pb";
import { useState } from "react";
import { alerts } from "../../api/clients";
import { useMay } from "../../api/permissions";
import { revisionsOf } from "../../api/revisions";
import { href, navigate } from "../../route";
import { FormDialog } from "../../ui/dialog";
import { Input, Select, TextArea } from "../../ui/fields";
import { Loaded } from "../../ui/states";
import { DestinationFields, destinationOf } from "../destination_fields";
import { useDestinations } from "../queries";
import { durationInput } from "../wording";
import { Backtest } from "./backtest";
import { ruleOf } from "./form";
import { type Delays, delaysOf, delaysOfNewRule, TimingFields } from "./timing";

interface Search {
  topics: string[];
  query: string;
  /** Empty: the number of lines. */
  statistic?: string;
  groupBy?: string[];
  newPatterns?: boolean;
}

type Props = ({ search: Search } | { stored: AlertRule; revision?: bigint }) & {
  onClose: () => void;
};

const KINDS = [
  [AlertKind.THRESHOLD, "A value is above a threshold"],
  [AlertKind.SILENCE, "No lines arrive"],
  [AlertKind.NEW_PATTERN, "A new pattern appears"],
] as const;

function draftOf({ newPatterns, ...search }: Search): AlertRule {
  const kind = newPatterns ? AlertKind.NEW_PATTERN : AlertKind.THRESHOLD;
  return create(AlertRuleSchema, { ...search, kind, windowMs: 300_000n });
}

export function RuleDialog(props: Props) {
  const isNew = "search" in props;
  // The page keeps reloading the stored rule, which must not change the form.
  const [initial] = useState(() => (isNew ? draftOf(props.search) : props.stored));
  const [edits, setEdits] = useState(0);
  const [kind, setKind] = useState(initial.kind);
  const [within, setWithin] = useState(durationInput(initial.windowMs));
  // The delays of a new rule follow its kind and window until the user sets them.
  const [chosenDelays, setChosenDelays] = useState<Partial<Delays>>(isNew ? {} : delaysOf(initial));
  const delays = { ...delaysOfNewRule(kind, within), ...chosenDelays };
  const labels = Object.entries(initial.labels).map((pair) => pair.join("="));
  async function save(form: FormData) {
    const rule = ruleOf(form);
    const destinations = form.has("url") ? [destinationOf(form)] : [];
    const ruleRevisions = isNew ? {} : revisionsOf(rule.name, props.revision);
    await alerts.applyAlerts({ rules: [rule], ruleRevisions, destinations, createOnly: isNew });
    navigate(href("alerts", rule.name));
    return `${isNew ? "Created" : "Saved"} the rule ${rule.name}.`;
  }
  return (
    <FormDialog
      title={isNew ? "Create an alert rule" : `Edit ${initial.name}`}
      action={isNew ? "Create the rule" : "Save the rule"}
      size="wide"
      submit={save}
      onClose={props.onClose}
    >
      {isNew && <Input label="Name" name="name" placeholder="checkout-errors" required />}
      <div className="form" onChange={() => setEdits(edits + 1)}>
        <Condition
          initial={initial}
          kind={kind}
          setKind={setKind}
          within={within}
          setWithin={setWithin}
        />
        <TimingFields
          kind={kind}
          delays={delays}
          onChange={(changed) => setChosenDelays({ ...chosenDelays, ...changed })}
          initialRemindMs={initial.remindMs}
        />
      </div>
      <Backtest
        version={edits}
        rule={(form) => ({ ...ruleOf(form), name: "" })}
        onApply={(suggestion) => {
          setChosenDelays(delaysOf(suggestion));
          setEdits(edits + 1);
        }}
      />
      <Recipients initial={initial.destinations} />
      <details className="extras" open={labels.length > 0 || !!initial.description}>
        <summary>Description and labels</summary>
        <div className="field-row">
          <TextArea
            label="Description"
            name="description"
            defaultValue={initial.description}
            hint="It appears in notifications."
          />
          <TextArea
            label="Labels"
            name="labels"
            defaultValue={labels.toSorted().join("\n")}
            placeholder="severity=critical"
            hint="One name=value on each line."
          />
        </div>
      </details>
      {!isNew && <input type="hidden" name="name" value={initial.name} />}
    </FormDialog>
  );
}

interface ConditionProps {
  initial: AlertRule;
  kind: AlertKind;
  setKind: (kind: AlertKind) => void;
  within: string;
  setWithin: (text: string) => void;
}

function Condition({ initial, kind, setKind, within, setWithin }: ConditionProps) {
  const [groupBy, setGroupBy] = useState(initial.groupBy.join(", "));
  const isPattern = kind === AlertKind.NEW_PATTERN;
  // An input would remove the line breaks of a query from a file.
  const Query = initial.query.includes("\n") ? TextArea : Input;
  return (
    <>
      <div className="field-row">
        <Input label="Topics" name="topics" defaultValue={initial.topics.join(", ")} required />
        <Select
          label="Fire when"
          name="kind"
          options={KINDS}
          value={kind}
          onChange={(event) => setKind(Number(event.target.value))}
        />
      </div>
      <Query
        label="Query"
        name="query"
        defaultValue={initial.query}
        placeholder={isPattern ? "level>=error" : "All lines"}
      />
      <div className="field-row rule-condition">
        {kind === AlertKind.THRESHOLD && (
          <>
            <Input
              label="Statistic"
              name="statistic"
              defaultValue={initial.statistic}
              placeholder="Number of lines"
              hint="Such as p95(bytes)"
            />
            <Input
              label="Above"
              name="above"
              type="number"
              step="any"
              defaultValue={initial.above}
              required
            />
          </>
        )}
        <Input
          label="Within"
          name="window"
          value={within}
          onChange={(event) => setWithin(event.target.value)}
          hint="Such as 30s, 5m or 1h"
          required
        />
        {!isPattern && (
          <Input
            label="For each"
            name="groupBy"
            value={groupBy}
            onChange={(event) => setGroupBy(event.target.value)}
            hint="Such as host, @route or @pattern"
          />
        )}
        {(isPattern || (kind === AlertKind.SILENCE && groupBy.trim())) && (
          <Input
            label="Baseline"
            name="baseline"
            defaultValue={durationInput(initial.baselineMs)}
            placeholder="1d"
            hint={`How long a ${isPattern ? "pattern" : "group"} is remembered`}
          />
        )}
      </div>
    </>
  );
}

function Recipients({ initial }: { initial: string[] }) {
  const mayAdd = useMay("cluster")(AclOperation.ALTER);
  const query = useDestinations();
  const [chosen, setChosen] = useState(initial);
  const [isAdding, setIsAdding] = useState(false);
  // The rule keeps its destinations even if their list cannot be loaded.
  const names = new Set([...initial, ...(query.data ?? []).map(({ name }) => name)]);
  return (
    <fieldset className="form">
      <legend>Notify</legend>
      {query.isError && <Loaded query={query}>{() => null}</Loaded>}
      <div className="rule-destinations">
        {[...names].map((name) => (
          <label key={name} className="check">
            <input
              type="checkbox"
              name="destinations"
              value={name}
              checked={chosen.includes(name)}
              onChange={({ target }) =>
                setChosen(
                  target.checked ? [...chosen, name] : chosen.filter((other) => other !== name),
                )
              }
            />
            {name}
          </label>
        ))}
        {mayAdd && (
          <label className="check">
            <input type="checkbox" onChange={({ target }) => setIsAdding(target.checked)} />A new
            destination
          </label>
        )}
        {!chosen.length && !isAdding && (
          <small className="muted">
            Without a destination, the rule sends no notifications.
            {!mayAdd && " An administrator can add destinations."}
          </small>
        )}
      </div>
      {isAdding && <DestinationFields />}
    </fieldset>
  );
}
