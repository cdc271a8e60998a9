/** Creates, edits and deletes a parser. */

import type { Parser } from "@millstream/v1/parser_service_pb";
import { useQuery } from "@tanstack/react-query";
import { useState } from "react";
import { parsers } from "../api/clients";
import { FormDialog } from "../ui/dialog";
import { Loaded } from "../ui/states";
import { Editor } from "./editor/editor";
import { draftOf, newDraft, parserOf } from "./model/definition";
import { PolicyEffects, useCheckedSave } from "./policy_effects";

const LAST_WEEK = { topics: [], query: "", since: "7d", until: "" };

interface Props {
  parser?: Parser;
  revision?: bigint;
  onClose: () => void;
}

export function EditDialog({ parser, revision, onClose }: Props) {
  const [draft, setDraft] = useState(() => (parser ? draftOf(parser) : newDraft()));
  const { effects, save } = useCheckedSave(draft);
  async function submit() {
    if (!(await save(parserOf(draft), !parser, revision))) return undefined;
    return `${parser ? "Saved" : "Created"} the parser ${draft.name}.`;
  }
  return (
    <FormDialog
      title={parser ? `Edit ${parser.name}` : "Create a parser"}
      action={parser ? "Save the parser" : "Create the parser"}
      size="full"
      confirm={effects.length ? draft.name : undefined}
      submit={submit}
      onClose={onClose}
    >
      <p className="muted">The preview uses the newest lines of the last 7 days.</p>
      <Editor
        draft={draft}
        scope="parser"
        spec={LAST_WEEK}
        isStored={Boolean(parser)}
        onChange={(changes) => setDraft({ ...draft, ...changes })}
      />
      <PolicyEffects effects={effects} />
    </FormDialog>
  );
}

export function DeleteDialog({ parser, revision, onClose }: Required<Props>) {
  const { name } = parser;
  const check = useQuery({
    queryKey: ["parser deletion", name],
    queryFn: ({ signal }) => parsers.deleteParser({ name, validateOnly: true }, { signal }),
    refetchInterval: false,
    staleTime: "static",
    gcTime: 0,
  });
  async function remove() {
    await parsers.deleteParser({ name, revision });
    return `Deleted the parser ${name}.`;
  }
  return (
    <FormDialog
      title={`Delete ${name}`}
      action="Delete the parser"
      confirm={name}
      disabled={!check.data}
      submit={remove}
      onClose={onClose}
    >
      <p>The lines stay, but searches and alert rules no longer find this parser’s fields.</p>
      <Loaded query={check}>
        {({ policyEffects }) => <PolicyEffects effects={policyEffects} />}
      </Loaded>
    </FormDialog>
  );
}
