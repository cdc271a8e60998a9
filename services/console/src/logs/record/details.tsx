/** Everything about one record. */

import { CircleMinus, CirclePlus, FileText, Link, Rows3, ScanText, Waypoints } from "lucide-react";
import { use } from "react";
import { recordHref } from "../../records/address";
import { absolute, hrefWith, setParams, useRoute } from "../../route";
import { escaped } from "../../text/escapes";
import { bytes, counted } from "../../text/numbers";
import { iso } from "../../text/times";
import { Button } from "../../ui/button";
import { copy } from "../../ui/export";
import { Choice } from "../../ui/fields";
import type { Field, Line } from "../model/line";
import { canFilter, termFor } from "../model/query";
import { periodParams } from "../model/spec";
import { NO_DIALOG } from "../navigation";
import { LineActionsContext } from "./actions";
import { Cause } from "./exception";
import { Highlighted } from "./highlighted";
import { DecodingProblems, ValueButtons, ValueView } from "./value_view";

const VIEWS = { fields: "Fields", json: "JSON", text: "Text", hex: "Hex" };
const VALUE_LENGTH_MAX = 20_000;
const FIELDS_MAX = 500;
// A link to a line shows this much time on each side of it.
const LINK_MARGIN_MS = 300_000;

export function Details({ line }: { line: Line }) {
  const actions = use(LineActionsContext);
  const wanted = useRoute().params.get("view") ?? "";
  const view = Object.hasOwn(VIEWS, wanted) ? (wanted as keyof typeof VIEWS) : "fields";
  const { traces, timestampMs } = line;

  function copyLink() {
    const period = periodParams(timestampMs - LINK_MARGIN_MS, timestampMs + LINK_MARGIN_MS);
    void copy(absolute(hrefWith({ ...period, ...NO_DIALOG, open: line.id })), "the link");
  }

  return (
    <div className="details">
      <div className="details-bar">
        <Choice
          label="View"
          options={VIEWS}
          value={view}
          onChange={(to) => setParams({ view: to === "fields" ? "" : to })}
        />
        <Button icon={Rows3} onClick={() => actions.showSurroundings(line)}>
          Surrounding lines
        </Button>
        {traces.map((trace) => (
          <Button
            key={trace.name}
            icon={Waypoints}
            onClick={() => actions.showTrace(trace.value, line)}
          >
            Whole {trace.name === "trace_id" ? "trace" : "request"}
          </Button>
        ))}
        {line.message && !line.problem && (
          <Button icon={ScanText} onClick={() => actions.extractFields(line)}>
            Extract fields
          </Button>
        )}
        <a className="button plain" href={recordHref(line)}>
          <FileText aria-hidden />
          Open the record
        </a>
        <div className="actions">
          <Button kind="quiet" icon={Link} label="Copy a link to this line" onClick={copyLink} />
          <ValueButtons line={line} />
        </div>
      </div>
      <DecodingProblems line={line} />
      {view === "fields" ? <Fields line={line} /> : <ValueView line={line} view={view} />}
    </div>
  );
}

function Fields({ line }: { line: Line }) {
  const traceback = line.isStructured ? line.traceback : undefined;
  const fact = (name: string, value: string) => ({ name, value, searchable: false });
  const record: Field[] = [
    { name: "@topic", value: line.topic, searchable: true },
    fact("partition", String(line.partition)),
    fact("offset", String(line.offset)),
    fact("timestamp", iso(line.timestampMs)),
    fact("size", line.value ? bytes(line.value.length) : "null"),
    { name: "key", value: line.shownKey, searchable: line.keyText !== undefined },
    ...line.headerFields,
  ];
  const fields = line.fields.filter((field) => field !== traceback);
  if (!line.isStructured) {
    // In a query, the whole text is the message only if the line has no message of its own.
    const isMessage = line.core?.message === undefined && !line.problem;
    const value = line.value && line.message;
    fields.unshift({ name: isMessage ? "message" : "text", value, searchable: isMessage });
  }
  return (
    <>
      <Cause line={line} />
      <div className="field-lists">
        <FieldList title="Fields" fields={fields.slice(0, FIELDS_MAX)} matches={line.matches} />
        <FieldList title="Record" fields={record} matches={line.matches} />
      </div>
      {fields.length > FIELDS_MAX && (
        <p className="muted">
          The list omits {counted(fields.length - FIELDS_MAX, "field")}. Choose JSON to see the
          whole value.
        </p>
      )}
      {traceback && (
        <div>
          <h3>Traceback</h3>
          <pre className="traceback">
            <Highlighted text={shortened(traceback.value ?? "")} matches={line.matches} />
          </pre>
        </div>
      )}
    </>
  );
}

function shortened(value: string): string {
  const note = value.length > VALUE_LENGTH_MAX ? "… (download the value for the rest)" : "";
  return escaped(value.slice(0, VALUE_LENGTH_MAX)) + note;
}

function FieldList({
  title,
  fields,
  matches,
}: {
  title: string;
  fields: Field[];
  matches: readonly string[];
}) {
  const { filter } = use(LineActionsContext);
  return (
    <div>
      <h3>{title}</h3>
      <dl className="field-list">
        {fields.map((field, index) => (
          // biome-ignore lint/suspicious/noArrayIndexKey: the elements of an array share a name.
          <div key={index}>
            <dt>{shortened(field.name)}</dt>
            <dd>
              <span>
                {field.value === undefined ? (
                  <i>null</i>
                ) : (
                  <Highlighted text={shortened(field.value)} matches={matches} />
                )}
              </span>
              {canFilter(field) && (
                <span className="filters">
                  <Button
                    kind="quiet"
                    icon={CirclePlus}
                    label={`Show only this ${escaped(field.name)}`}
                    onClick={() => filter(termFor(field))}
                  />
                  <Button
                    kind="quiet"
                    icon={CircleMinus}
                    label={`Hide this ${escaped(field.name)}`}
                    onClick={() => filter(termFor(field, false))}
                  />
                </span>
              )}
            </dd>
          </div>
        ))}
      </dl>
    </div>
  );
}
