/** The fields of a rule's form: its condition, and the options that are folded away. */

import { AlertKind } from "@millstream/v1/alert_service_pb";
import { type ChangeEvent, type Ref, useState } from "react";
import { unitOf } from "../../logs/chart/statistics";
import { spanFilterHint } from "../../logs/model/spans";
import { oneLine } from "../../text/escapes";
import { Input, Select, TextArea } from "../../ui/fields";
import { watchesLines } from "../kinds";
import { type Draft, hasField, type TextField, windowLabel } from "./form";

const SUMMARY_VALUE_LENGTH_MAX = 64;
const KINDS = [
  [AlertKind.THRESHOLD, "A value is above a threshold"],
  [AlertKind.BELOW, "A value is below a threshold"],
  [AlertKind.SILENCE, "No lines arrive"],
  [AlertKind.NEW_PATTERN, "A new pattern appears"],
  [AlertKind.STUCK, "A group is stuck"],
  [AlertKind.LAG, "A record waits too long"],
  [AlertKind.BACKLOG, "Too many records wait"],
  [AlertKind.RETENTION, "Retention will delete unread records"],
  [AlertKind.DEAD_LETTERS, "There are new dead letters"],
  [AlertKind.HEALTH, "The health check finds a problem"],
] as const;

interface Option {
  name: TextField;
  label: string;
  hint?: string;
  placeholder?: string;
}

/** The options, in the rows of the form. */
const OPTIONS: Option[][] = [
  [
    { name: "name", label: "Name" },
    {
      name: "statistic",
      label: "Statistic",
      placeholder: "Number of lines",
      hint: "Such as p95(bytes)",
    },
    { name: "groupBy", label: "For each", hint: "Such as host, @route or @pattern" },
    {
      name: "baseline",
      label: "Baseline",
      placeholder: "1d",
      hint: "How long a pattern or a group is remembered",
    },
  ],
  [
    {
      name: "fireAfter",
      label: "Fire after",
      placeholder: "At once",
      hint: "How long the condition must hold before the rule fires.",
    },
    {
      name: "keepFiring",
      label: "Keep firing",
      placeholder: "Resolve at once",
      hint: "How long the condition must be absent before the rule resolves.",
    },
    {
      name: "remind",
      label: "Remind every",
      placeholder: "No reminders",
      hint: "Notifies again while the rule fires.",
    },
  ],
  [
    { name: "description", label: "Description", hint: "It appears in notifications." },
    {
      name: "labels",
      label: "Labels",
      placeholder: "severity=critical",
      hint: "One name=value on each line.",
    },
  ],
];

interface Props {
  draft: Draft;
  onChange: (changed: Partial<Draft>) => void;
}

function bound({ draft, onChange }: Props, name: TextField) {
  return {
    name,
    value: draft[name],
    onChange: ({ target }: ChangeEvent<HTMLInputElement | HTMLTextAreaElement>) =>
      onChange({ [name]: target.value }),
  };
}

/** The fields that select lines, consumers or findings. */
function Selection(props: Props) {
  const { draft } = props;
  // An input would remove the line breaks of a query from a file.
  const [hasLineBreaks] = useState(draft.query.includes("\n"));
  const Query = hasLineBreaks ? TextArea : Input;
  if (draft.kind === AlertKind.HEALTH) {
    return (
      <div className="field-row">
        <Input
          label="Findings"
          {...bound(props, "findings")}
          placeholder="All"
          hint="Codes such as DISK_FILLING"
        />
        <Input
          label="Ignored findings"
          {...bound(props, "ignoredFindings")}
          placeholder="None"
          hint="Instead of the findings to watch"
        />
      </div>
    );
  }
  if (!watchesLines(draft.kind)) {
    return (
      <div className="field-row">
        <Input
          label="Topics"
          {...bound(props, "topics")}
          placeholder="All"
          hint="Such as orders or shop.*"
        />
        <Input
          label="Groups"
          {...bound(props, "groupIds")}
          placeholder="All"
          hint="Such as billing or shop-*"
        />
      </div>
    );
  }
  return (
    <div className="field-row rule-search">
      <Input label="Topics" {...bound(props, "topics")} required />
      <Query
        label="Query"
        {...bound(props, "query")}
        hint={spanFilterHint(draft.query)}
        placeholder={draft.kind === AlertKind.NEW_PATTERN ? "level>=error" : "All lines"}
      />
    </div>
  );
}

export function Condition(props: Props) {
  const { draft, onChange } = props;
  const statistic = draft.statistic.trim();
  const unit = unitOf(statistic);
  const counted = watchesLines(draft.kind)
    ? (unit ? `${statistic}, in ${unit.symbol}` : statistic) || "Number of lines"
    : "Number of records";
  const side = draft.kind === AlertKind.BELOW ? "below" : "above";
  return (
    <>
      <Selection {...props} />
      <div className="field-row rule-condition">
        <Select
          label="Fire when"
          name="kind"
          options={KINDS}
          value={draft.kind}
          onChange={(event) => onChange({ kind: Number(event.target.value) })}
        />
        {hasField(draft, side) && (
          <Input
            label={side === "below" ? "Below" : "Above"}
            {...bound(props, side)}
            type="number"
            step="any"
            hint={counted}
            required
          />
        )}
        {hasField(draft, "window") && (
          <Input
            label={windowLabel(draft.kind)}
            {...bound(props, "window")}
            hint="Such as 30s, 5m or 1h"
            required
          />
        )}
      </div>
    </>
  );
}

/** While the options are folded, their summary lists those that have a value. */
export function Options(props: Props & { isNew: boolean; ref: Ref<HTMLDetailsElement> }) {
  const { draft, isNew, ref } = props;
  const rows = OPTIONS.map((row) =>
    row.filter(({ name }) => (name === "name" ? isNew : hasField(draft, name))),
  );
  const values = rows
    .flat()
    .filter(({ name }) => draft[name].trim())
    .map(({ name, label }) => `${label}: ${oneLine(draft[name], SUMMARY_VALUE_LENGTH_MAX)}`);
  return (
    <details
      ref={ref}
      className="extras rule-options"
      // The browser can point out an empty field only if it is visible.
      onInvalidCapture={({ currentTarget }) => currentTarget.toggleAttribute("open", true)}
    >
      <summary>
        More options <small>{values.join(" · ")}</small>
      </summary>
      {rows.map((row, index) => (
        // biome-ignore lint/suspicious/noArrayIndexKey: the rows never move.
        <div key={index} className="field-row">
          {row.map(({ name, ...texts }) => {
            const Field = name === "description" || name === "labels" ? TextArea : Input;
            return (
              <Field key={name} {...texts} {...bound(props, name)} required={name === "name"} />
            );
          })}
        </div>
      ))}
    </details>
  );
}
