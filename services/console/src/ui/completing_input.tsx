/** A text box that offers completions at the caret, with the keys of an ARIA combobox. */

import { type KeyboardEvent, type RefObject, useId, useRef, useState } from "react";
import { flushSync } from "react-dom";
import { oneLine } from "../text/escapes";

export interface Completions {
  /** The part of the text that an option replaces. */
  start: number;
  end: number;
  options: { text: string; note: string }[];
}

interface Props {
  label: string;
  placeholder: string;
  value: string;
  onChange: (value: string) => void;
  complete: (text: string, caret: number) => Completions;
  onFocus?: () => void;
  invalid?: boolean;
  shortcut?: string;
  inputRef?: RefObject<HTMLInputElement | null>;
}

export function CompletingInput({ value, onChange, ...props }: Props) {
  const ownRef = useRef<HTMLInputElement>(null);
  const input = props.inputRef ?? ownRef;
  const listId = useId();
  // The list is closed while the caret is undefined.
  const [caret, setCaret] = useState<number>();
  const [active, setActive] = useState(-1);
  const completions = caret === undefined ? undefined : props.complete(value, caret);
  const options = completions?.options ?? [];

  function open(at: number | undefined) {
    setCaret(at);
    setActive(-1);
  }

  function accept(index: number) {
    const option = options[index];
    if (!completions || !option) return;
    const start = value.slice(0, completions.start) + option.text;
    flushSync(() => onChange(start + value.slice(completions.end)));
    input.current?.setSelectionRange(start.length, start.length);
    // After a field name, the values are offered next.
    open(option.text.endsWith("=") ? start.length : undefined);
  }

  function onKeyDown(event: KeyboardEvent<HTMLInputElement>) {
    const step = { ArrowDown: 1, ArrowUp: -1 }[event.key];
    if (step && !options.length) open(event.currentTarget.selectionStart ?? 0);
    else if (step)
      setActive((Math.max(active, step > 0 ? -1 : 0) + step + options.length) % options.length);
    else if ((event.key === "Enter" || event.key === "Tab") && options[active]) accept(active);
    else if (event.key === "Escape" && options.length) open(undefined);
    else {
      if (["Enter", "ArrowLeft", "ArrowRight", "Home", "End"].includes(event.key)) open(undefined);
      return;
    }
    event.preventDefault();
  }

  return (
    <div className="completing">
      <input
        ref={input}
        role="combobox"
        aria-label={props.label}
        aria-autocomplete="list"
        aria-expanded={options.length > 0}
        aria-controls={listId}
        aria-activedescendant={options[active] && `${listId}-${active}`}
        aria-invalid={props.invalid}
        data-shortcut={props.shortcut}
        placeholder={props.placeholder}
        autoComplete="off"
        autoCapitalize="off"
        spellCheck={false}
        enterKeyHint="search"
        value={value}
        onChange={({ target }) => {
          onChange(target.value);
          open(target.selectionStart ?? 0);
        }}
        onClick={({ currentTarget }) => open(currentTarget.selectionStart ?? 0)}
        onFocus={props.onFocus}
        onBlur={() => open(undefined)}
        onKeyDown={onKeyDown}
      />
      <div
        id={listId}
        role="listbox"
        aria-label={`Completions of the ${props.label.toLowerCase()}`}
        hidden={!options.length}
      >
        {options.map((option, index) => (
          <div
            key={option.text}
            id={`${listId}-${index}`}
            role="option"
            tabIndex={-1}
            aria-selected={index === active}
            onMouseDown={(event) => {
              event.preventDefault();
              accept(index);
            }}
          >
            <span>{oneLine(option.text, 80)}</span>
            <small>{option.note}</small>
          </div>
        ))}
      </div>
    </div>
  );
}
