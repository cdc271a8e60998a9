/** A text box for the name of a field, which offers the fields of the hits. */

import { useState } from "react";
import { CompletingInput, useDraft } from "../../ui/completing_input";
import { useFields } from "../fields/use_fields";
import { best, DERIVED_FIELDS, DERIVED_NUMBERS } from "../model/completion";
import { ranked } from "../model/ranking";
import type { RunningSearch } from "../search/use_search";

interface Props {
  label: string;
  placeholder: string;
  value: string;
  onlyNumbers?: boolean;
  search: RunningSearch;
  onPick: (name: string) => void;
}

export function FieldPicker({ value, onlyNumbers, search, onPick, ...input }: Props) {
  const [draft, setDraft] = useDraft(value);
  const [isOpen, setIsOpen] = useState(false);
  const { list, failure } = useFields(search.id, "", isOpen, { ...search.pinned(), top: 0 });
  const listed = ranked(list?.fields ?? [])
    .filter(({ types }) => !onlyNumbers || types.includes("number"))
    .map(({ name, types }) => ({ text: name, note: types[0] ?? "" }));
  // These come first, because the list shows only a limited number of options.
  const options = [...(onlyNumbers ? DERIVED_NUMBERS : DERIVED_FIELDS), ...listed];

  function pick(name: string) {
    setDraft(value);
    if (name) onPick(name);
  }

  return (
    <form
      className="input-group"
      onBlur={() => setDraft(value)}
      onSubmit={(event) => {
        event.preventDefault();
        pick(draft.trim());
      }}
    >
      <CompletingInput
        {...input}
        value={draft}
        onChange={setDraft}
        onAccept={pick}
        problem={failure?.message}
        onCaret={(caret) => setIsOpen(caret !== undefined)}
        complete={(text) => ({
          start: 0,
          end: text.length,
          options: best(options, text === value ? "" : text),
        })}
      />
    </form>
  );
}
