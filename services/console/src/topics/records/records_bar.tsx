/** The controls that choose the records of the table. */

import { Pause, Play, Search } from "lucide-react";
import { hrefWith, navigate, type Params, setParams } from "../../route";
import { inputTime, iso } from "../../text/times";
import { Button } from "../../ui/button";
import { useDraft } from "../../ui/completing_input";
import { Input, Select, textOf } from "../../ui/fields";
import { TimeInput } from "../../ui/time_input";
import { NEWEST } from "./navigation";
import type { Selection, Start } from "./selection";

const STARTS = [
  ["newest", "Newest"],
  ["oldest", "Oldest"],
  ["offset", "Offset"],
  ["time", "Time"],
  ["key", "Key"],
] as const;

function paramsOf(form: FormData): Params {
  const time = textOf(form, "time");
  return {
    ...NEWEST,
    q: textOf(form, "q").trim(),
    order: textOf(form, "start") === "oldest" ? "oldest" : "",
    partition: textOf(form, "partition"),
    offset: textOf(form, "offset"),
    time: time && iso(new Date(time).getTime()),
    key: textOf(form, "key"),
  };
}

function StartFields(props: { kind: string; start: Start; partitionCount: number }) {
  const { kind, start, partitionCount } = props;
  if (kind === "key")
    return <Input label="Key" name="key" required defaultValue={"key" in start ? start.key : ""} />;
  if (kind === "time") {
    const ms = ("time" in start && Date.parse(start.time)) || Date.now();
    return <TimeInput label="Time" name="time" defaultValue={inputTime(ms)} />;
  }
  if (kind !== "offset") return null;
  const { partition = 0, offset = "" } = start.kind === "offset" ? start : {};
  return (
    <>
      <Input
        label="Partition"
        name="partition"
        type="number"
        min={0}
        max={partitionCount - 1}
        required
        defaultValue={partition}
      />
      <Input
        label="Offset"
        name="offset"
        inputMode="numeric"
        pattern="\d{1,18}"
        title="A whole number"
        required
        defaultValue={String(offset)}
      />
    </>
  );
}

interface Props {
  selection: Selection;
  partitionCount: number;
  /** Reads the same selection again. */
  onRepeat: () => void;
}

export function RecordsBar({ selection, partitionCount, onRepeat }: Props) {
  const { start, isLive } = selection;
  const [filter, setFilter] = useDraft(selection.filter);
  const [kind, setKind] = useDraft(start.kind);

  function show(changes: Params) {
    const to = hrefWith(changes);
    if (to === hrefWith({})) onRepeat();
    navigate(to);
  }

  function chooseStart(chosen: string) {
    setKind(chosen);
    if (chosen === "newest" || chosen === "oldest")
      show({ ...NEWEST, q: filter.trim(), order: chosen === "oldest" ? chosen : "" });
  }

  function goLive() {
    const key = start.kind === "key" ? start.key : "";
    show({ ...NEWEST, q: filter.trim(), key, live: "1" });
  }

  return (
    <search>
      <form
        className="records-bar"
        onSubmit={(event) => {
          event.preventDefault();
          const staysLive = isLive && kind === start.kind;
          show({ ...paramsOf(new FormData(event.currentTarget)), live: staysLive ? "1" : "" });
        }}
      >
        <Input
          label="Filter"
          name="q"
          placeholder="status=paid total>100"
          data-shortcut="/"
          value={filter}
          onChange={(event) => setFilter(event.target.value)}
        />
        <Select
          label="Jump to"
          name="start"
          options={STARTS}
          value={kind}
          onChange={(event) => chooseStart(event.target.value)}
        />
        <StartFields
          key={`${kind} ${Object.values(start).join()}`}
          kind={kind}
          start={start}
          partitionCount={partitionCount}
        />
        <div className="actions">
          <Button type="submit" icon={Search}>
            Show
          </Button>
          <Button
            className={`live ${isLive ? "is-live" : ""}`}
            icon={isLive ? Pause : Play}
            data-shortcut="l"
            onClick={isLive ? () => setParams({ live: "" }) : goLive}
          >
            {isLive ? "Pause" : "Live"}
          </Button>
        </div>
      </form>
    </search>
  );
}
