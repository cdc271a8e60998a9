/** A text box that grows with its text and offers completions, with the keys of an ARIA combobox. */

import {
  type KeyboardEvent,
  type RefObject,
  useId,
  useLayoutEffect,
  useRef,
  useState,
} from "react";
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
  /** Called with the position that is being completed, and with undefined when the list closes. */
  onCaret?: (caret: number | undefined) => void;
  /** Called after the user has chosen an option. */
  onAccept?: (text: string) => void;
  /** Why options may be missing. */
  problem?: string;
  invalid?: boolean;
  shortcut?: string;
  inputRef?: RefObject<HTMLTextAreaElement | null>;
}

/** A text that the user can edit, and that is replaced whenever `applied` changes. */
export function useDraft(applied: string) {
  const [state, setState] = useState({ applied, draft: applied });
  if (state.applied !== applied) setState({ applied, draft: applied });
  return [state.draft, (draft: string) => setState({ applied, draft })] as const;
}

function reveal(option: HTMLElement | null): void {
  option?.scrollIntoView({ block: "nearest" });
}

export function CompletingInput({ value, onChange, ...props }: Props) {
  const ownRef = useRef<HTMLTextAreaElement>(null);
  const input = props.inputRef ?? ownRef;
  const listId = useId();
  // The list is closed while the caret is undefined.
  const [caret, setCaret] = useState<number>();
  // The choice is kept as text, because more options may arrive while the list is open.
  const [chosen, setChosen] = useState<string>();
  const completions = caret === undefined ? undefined : props.complete(value, caret);
  const options = completions?.options ?? [];
  const active = options.findIndex(({ text }) => text === chosen);

  // With the property `value`, React would also copy the unescaped text into the document.
  useLayoutEffect(() => {
    if (input.current && input.current.value !== value) input.current.value = value;
  });

  function open(at: number | undefined) {
    setCaret(at);
    setChosen(undefined);
    props.onCaret?.(at);
  }

  function accept(index: number) {
    const option = options[index];
    if (!completions || !option) return;
    const start = value.slice(0, completions.start) + option.text;
    flushSync(() => onChange(start + value.slice(completions.end)));
    input.current?.setSelectionRange(start.length, start.length);
    // After a field name, the values are offered next.
    open(option.text.endsWith("=") ? start.length : undefined);
    props.onAccept?.(option.text);
  }

  function onKeyDown(event: KeyboardEvent<HTMLTextAreaElement>) {
    if (event.nativeEvent.isComposing) return;
    const step = { ArrowDown: 1, ArrowUp: -1 }[event.key];
    if (step && !options.length) open(event.currentTarget.selectionStart ?? 0);
    else if (step)
      setChosen(options.at((Math.max(active, step > 0 ? -1 : 0) + step) % options.length)?.text);
    else if ((event.key === "Enter" || event.key === "Tab") && options[active]) accept(active);
    else if (event.key === "Escape" && options.length) open(undefined);
    else if (event.key === "Enter") {
      open(undefined);
      event.currentTarget.form?.requestSubmit();
    } else {
      if (["ArrowLeft", "ArrowRight", "Home", "End"].includes(event.key)) open(undefined);
      return;
    }
    event.preventDefault();
  }

  return (
    <div className="completing" data-text={value}>
      <textarea
        rows={1}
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
        tabIndex={-1}
        onMouseDown={(event) => event.preventDefault()}
      >
        {options.map((option, index) => (
          <div
            key={option.text}
            id={`${listId}-${index}`}
            role="option"
            ref={index === active ? reveal : undefined}
            tabIndex={-1}
            aria-selected={index === active}
            onMouseDown={() => accept(index)}
          >
            <span>{oneLine(option.text, 80)}</span>
            <small>{option.note}</small>
          </div>
        ))}
      </div>
      {completions && !options.length && props.problem && (
        <p role="status">No completions. {oneLine(props.problem, 200)}</p>
      )}
    </div>
  );
}
