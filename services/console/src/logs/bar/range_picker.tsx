/** Chooses the time range of a search. */

import { useState } from "react";
import { createPortal } from "react-dom";
import type { Params } from "../../route";
import { HOUR_MS, inputTime, period as periodText } from "../../text/times";
import { Button } from "../../ui/button";
import { Dialog } from "../../ui/dialog";
import { textOf } from "../../ui/fields";
import { Notice } from "../../ui/notices";
import { TimeInput } from "../../ui/time_input";
import { ALL_TIME, type Period, periodParams, type Spec } from "../model/spec";

const PRESETS = new Map([
  ["5m", "Last 5 minutes"],
  ["15m", "Last 15 minutes"],
  ["1h", "Last hour"],
  ["6h", "Last 6 hours"],
  ["24h", "Last 24 hours"],
  ["7d", "Last 7 days"],
  ["30d", "Last 30 days"],
  [ALL_TIME, "All time"],
]);
const CURRENT = "current";
const CUSTOM = "custom";

interface Props {
  spec: Spec;
  period: Period;
  onChange: (changes: Params) => void;
}

export function RangePicker({ spec, period, onChange }: Props) {
  const [isEditing, setIsEditing] = useState(false);
  const since = spec.since || ALL_TIME;
  const isPreset = !spec.until && PRESETS.has(since);
  const current =
    period.fromMs === undefined ? "Chosen period" : periodText(period.fromMs, period.toMs);
  return (
    <>
      <select
        className="range"
        aria-label="Time range"
        value={isPreset ? since : CURRENT}
        onChange={({ target: { value } }) =>
          value === CUSTOM ? setIsEditing(true) : onChange({ since: value, until: "" })
        }
      >
        {!isPreset && <option value={CURRENT}>{current}</option>}
        {[...PRESETS].map(([value, text]) => (
          <option key={value} value={value}>
            {text}
          </option>
        ))}
        <option value={CUSTOM}>Choose a period…</option>
      </select>
      {/* A form must not be nested in the search bar's form. */}
      {isEditing &&
        createPortal(
          <PeriodDialog period={period} onChange={onChange} onClose={() => setIsEditing(false)} />,
          document.body,
        )}
    </>
  );
}

function PeriodDialog({
  period,
  onChange,
  onClose,
}: Omit<Props, "spec"> & { onClose: () => void }) {
  const [isReversed, setIsReversed] = useState(false);
  const fromMs = period.fromMs ?? period.toMs - HOUR_MS;
  return (
    <Dialog title="Choose a period" onClose={onClose}>
      <form
        className="form"
        onSubmit={(event) => {
          event.preventDefault();
          event.stopPropagation();
          const form = new FormData(event.currentTarget);
          const [from, to] = [Date.parse(textOf(form, "from")), Date.parse(textOf(form, "to"))];
          if (!(from < to)) return setIsReversed(true);
          onChange(periodParams(from, to));
          onClose();
        }}
      >
        <TimeInput label="From" name="from" defaultValue={inputTime(fromMs)} />
        <TimeInput label="To" name="to" defaultValue={inputTime(period.toMs)} />
        {isReversed && <Notice tone="bad">The end must be later than the start.</Notice>}
        <footer>
          <Button onClick={onClose}>Cancel</Button>
          <Button type="submit" kind="primary">
            Apply
          </Button>
        </footer>
      </form>
    </Dialog>
  );
}
