/** The form for a format, beside its preview. */

import type { ChangeEvent, ClipboardEvent, ReactNode } from "react";
import { useState } from "react";
import type { Spec } from "../../logs/model/spec";
import { Input, Select, TextArea } from "../../ui/fields";
import type { Draft } from "../model/definition";
import { likelySyntax, NOTATIONS, notationOf, type Scope } from "../model/notations";
import { Preview } from "./preview";
import "../../styles/parsers.css";

interface FieldsProps {
  draft: Draft;
  onChange: (changes: Partial<Draft>) => void;
}

interface Props extends FieldsProps {
  scope: Scope;
  /** The search for the preview. A parser uses only its time range. */
  spec: Spec;
  /** A stored parser keeps its name. */
  isStored?: boolean;
  /** The controls above the format. */
  children?: ReactNode;
}

export function Editor({ scope, spec, isStored = false, children, ...props }: Props) {
  return (
    <div className="format-editor">
      <div className="form">
        {children}
        <FormatFields {...props} />
        {scope === "parser" && <ParserFields {...props} isStored={isStored} />}
      </div>
      {props.draft.format ? (
        <Preview draft={props.draft} scope={scope} spec={spec} />
      ) : (
        <div className="preview muted">
          <p>Once there is a format, the newest lines appear here with their fields.</p>
        </div>
      )}
    </div>
  );
}

function FormatFields({ draft, onChange }: FieldsProps) {
  const notation = notationOf(draft.syntax);

  /** Pasting a whole format also chooses its notation. */
  function onPaste(event: ClipboardEvent<HTMLTextAreaElement>) {
    const { selectionStart, selectionEnd, value } = event.currentTarget;
    if (selectionEnd - selectionStart < value.length) return;
    event.preventDefault();
    const format = event.clipboardData.getData("text").replace(/[\r\n]+$/, "");
    onChange({ format, syntax: likelySyntax(format) ?? draft.syntax });
  }

  return (
    <div className="format-fields">
      <TextArea
        label="Format"
        placeholder={notation?.example}
        hint={notation?.hint}
        autoCapitalize="off"
        required
        value={draft.format}
        onChange={({ target }) => onChange({ format: target.value })}
        onPaste={onPaste}
      />
      <Select
        label="Notation"
        options={NOTATIONS.map(({ syntax, title }) => [syntax, title])}
        value={draft.syntax}
        onChange={({ target }) => onChange({ syntax: Number(target.value) })}
      />
    </div>
  );
}

function ParserFields({ draft, onChange, isStored }: FieldsProps & { isStored: boolean }) {
  const [startsOpen] = useState(Boolean(draft.timeLayout || draft.timeZone || draft.levels));
  const bound = (key: "name" | "topics" | "where" | "timeLayout" | "timeZone" | "levels") => ({
    value: draft[key],
    onChange: ({ target }: ChangeEvent<HTMLInputElement>) => onChange({ [key]: target.value }),
  });
  return (
    <>
      <div className="field-row">
        {!isStored && <Input label="Name" placeholder="billing" required {...bound("name")} />}
        <Input label="Topics" required {...bound("topics")} />
        <Input
          label="Condition"
          placeholder="All lines"
          hint="Such as service=billing"
          {...bound("where")}
        />
      </div>
      <details className="extras" open={startsOpen}>
        <summary>Time and levels</summary>
        <div className="field-row">
          <Input
            label="Time layout"
            placeholder="Automatic"
            hint="Such as %d.%m.%Y %H:%M"
            {...bound("timeLayout")}
          />
          <Input label="Time zone" hint="Such as Europe/Paris" {...bound("timeZone")} />
          <Input label="Level names" hint="Such as E=error, W=warning" {...bound("levels")} />
        </div>
      </details>
    </>
  );
}
