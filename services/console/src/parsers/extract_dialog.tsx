/** Defines fields by starting from a line, for the current search or as a parser. */

import { AclOperation } from "@millstream/v1/security_service_pb";
import { useQuery } from "@tanstack/react-query";
import { useMemo, useState } from "react";
import { useMayOn } from "../api/permissions";
import type { Line } from "../logs/model/line";
import { narrowed } from "../logs/model/query";
import type { Spec } from "../logs/model/spec";
import { changeSearch } from "../logs/navigation";
import { FormDialog } from "../ui/dialog";
import { Choice } from "../ui/fields";
import { Loaded } from "../ui/states";
import { Editor } from "./editor/editor";
import { Marker } from "./editor/marker";
import { unwrappedText } from "./editor/trials";
import { type Draft, newDraft, parserOf } from "./model/definition";
import { markedFormat } from "./model/marked_format";
import type { Mark } from "./model/marks";
import { extractTerm, type Scope } from "./model/notations";
import { partsOf } from "./model/parts";
import { PolicyEffects, useCheckedSave } from "./policy_effects";

const SCOPES = { search: "For this search", parser: "As a parser" };
const EFFECTS = {
  search: "The format becomes part of the query.",
  parser: "All users get the fields, also in older lines.",
};

interface Props {
  line: Line;
  spec: Spec;
  onParserCreated: () => void;
  onClose: () => void;
}

export function ExtractDialog({ line, spec, onParserCreated, onClose }: Props) {
  const mayCreate = useMayOn("topics", line.topic)(AclOperation.ALTER);
  const [scope, setScope] = useState<Scope>("search");
  const [typed, setTyped] = useState(() => newDraft(line));
  const [marks, setMarks] = useState<Mark[]>([]);
  const text = useQuery({
    queryKey: ["unwrapped", line.id],
    queryFn: ({ signal }) => unwrappedText(line, signal),
    refetchInterval: false,
    staleTime: "static",
    gcTime: 0,
  });
  const parts = useMemo(() => partsOf(text.data?.split("\n")[0]?.trimEnd() ?? ""), [text.data]);
  const draft = marks.length ? { ...typed, ...markedFormat(parts, marks, scope) } : typed;
  const { effects, save } = useCheckedSave([draft, scope]);

  function edit(changes: Partial<Draft>) {
    const replacesMarks = "format" in changes || "syntax" in changes;
    setTyped({ ...(replacesMarks ? draft : typed), ...changes });
    if (replacesMarks) setMarks([]);
  }

  async function submit() {
    if (scope === "search") {
      changeSearch({ q: narrowed(spec.query, extractTerm(draft)) });
      return "Added the format to the query.";
    }
    if (!(await save(parserOf(draft), true))) return undefined;
    onParserCreated();
    return `Created the parser ${draft.name}.`;
  }

  return (
    <FormDialog
      title="Extract fields"
      action={scope === "search" ? "Use in this search" : "Create the parser"}
      size="full"
      confirm={effects.length ? draft.name : undefined}
      disabled={!draft.format}
      submit={submit}
      onClose={onClose}
    >
      <div className="explained-choice">
        {mayCreate && <Choice label="Use" options={SCOPES} value={scope} onChange={setScope} />}
        <span className="muted">{EFFECTS[scope]}</span>
      </div>
      <Editor draft={draft} scope={scope} spec={spec} onChange={edit}>
        <Loaded query={text}>
          {() => <Marker parts={parts} marks={marks} onChange={setMarks} />}
        </Loaded>
      </Editor>
      <PolicyEffects effects={effects} />
    </FormDialog>
  );
}
