/** A line whose parts the user marks and names. */

import { ArrowRightToLine, ChevronLeft, ChevronRight, X } from "lucide-react";
import { type KeyboardEvent, type MouseEvent, useId, useRef, useState } from "react";
import { escaped } from "../../text/escapes";
import { Button } from "../../ui/button";
import { type Mark, markAt, neighbour, withMark } from "../model/marks";
import { joined, type Part } from "../model/parts";

interface Props {
  parts: readonly Part[];
  marks: readonly Mark[];
  onChange: (marks: Mark[]) => void;
}

export function Marker(props: Props) {
  return (
    <>
      <MarkableLine {...props} />
      {props.marks.length > 0 && (
        <ol className="marks" aria-label="Marked fields">
          {props.marks.map((mark) => (
            <MarkRow key={mark.first} mark={mark} {...props} />
          ))}
        </ol>
      )}
    </>
  );
}

function MarkableLine({ parts, marks, onChange }: Props) {
  const hintId = useId();
  const firstIndex = neighbour(parts, -1, 1);
  const [tabStop, setTabStop] = useState(firstIndex);
  // The part from which the Shift key extends a mark.
  const anchor = useRef(firstIndex);
  // Each step of a drag starts from the earlier marks, so that moving back restores them.
  const drag = useRef<{ from: number; marks: readonly Mark[] }>(undefined);

  function onClick({ shiftKey }: MouseEvent, index: number) {
    const marked = markAt(marks, index);
    if (!shiftKey) anchor.current = index;
    if (marked && !shiftKey) onChange(marks.filter((mark) => mark !== marked));
    else onChange(withMark(parts, marks, anchor.current, index));
  }

  function onMouseEnter({ buttons }: MouseEvent, index: number) {
    if (buttons !== 1) drag.current = undefined;
    if (drag.current) onChange(withMark(parts, drag.current.marks, drag.current.from, index));
  }

  function onKeyDown(event: KeyboardEvent, index: number) {
    const to = {
      ArrowLeft: neighbour(parts, index, -1),
      ArrowRight: neighbour(parts, index, 1),
      Home: firstIndex,
      End: neighbour(parts, parts.length, -1),
    }[event.key];
    if (to === undefined) return;
    event.preventDefault();
    if (event.shiftKey) onChange(withMark(parts, marks, anchor.current, to));
    else anchor.current = to;
    (event.currentTarget.parentElement?.children[to] as HTMLElement | undefined)?.focus();
  }

  function partView({ text, kind }: Part, index: number) {
    const isMarked = markAt(marks, index) !== undefined;
    const className = isMarked ? "marked" : undefined;
    if (kind === "space") {
      return (
        <span key={index} className={className}>
          {text}
        </span>
      );
    }
    return (
      <button
        key={index}
        type="button"
        className={className}
        aria-label={text.trim() ? undefined : "white space"}
        aria-pressed={isMarked}
        tabIndex={index === tabStop ? 0 : -1}
        onFocus={() => setTabStop(index)}
        onClick={(event) => onClick(event, index)}
        onKeyDown={(event) => onKeyDown(event, index)}
        onMouseEnter={(event) => onMouseEnter(event, index)}
        onMouseDown={() => {
          drag.current = { from: index, marks };
        }}
      >
        {escaped(text)}
      </button>
    );
  }

  return (
    <div className="field">
      <span>Mark the parts that are fields</span>
      <div
        className="markable"
        role="toolbar"
        aria-label="Parts of the line"
        aria-describedby={hintId}
        onMouseUp={() => {
          drag.current = undefined;
        }}
      >
        {parts.map(partView)}
      </div>
      <small id={hintId}>
        <span className="minor">Click or drag, or use the arrow keys with Space and Shift. </span>
        To skip a word that varies, mark it and clear its name.
      </small>
    </div>
  );
}

function MarkRow({ parts, marks, mark, onChange }: Props & { mark: Mark }) {
  const { first, last } = mark;
  const text = escaped(joined(parts.slice(first, last + 1)));
  const title = mark.name || text;
  const nextMarked = marks[marks.indexOf(mark) + 1]?.first ?? parts.length;
  const lastMax = neighbour(parts, nextMarked, -1);
  const resizes = [
    { label: `Shorten ${title}`, icon: ChevronLeft, to: neighbour(parts, last, -1) },
    { label: `Extend ${title}`, icon: ChevronRight, to: neighbour(parts, last, 1) },
    { label: `Extend ${title} as far as possible`, icon: ArrowRightToLine, to: lastMax },
  ];

  function rename(typed: string) {
    const name = typed.replace(/\W/g, "_").replace(/^\d/, "_$&");
    onChange(marks.map((other) => (other === mark ? { ...mark, name } : other)));
  }

  return (
    <li>
      <input
        aria-label={`Name of ${text}`}
        placeholder="skipped"
        autoComplete="off"
        autoCapitalize="off"
        spellCheck={false}
        value={mark.name}
        onFocus={({ target }) => target.select()}
        onChange={({ target }) => rename(target.value)}
        // A user who confirms a name does not mean to save the parser yet.
        onKeyDown={(event) => event.key === "Enter" && event.preventDefault()}
      />
      <code title={text}>{text}</code>
      {resizes.map(({ to, ...button }) => (
        <Button
          key={button.icon.displayName}
          kind="quiet"
          {...button}
          disabled={to === last || to < first || to > lastMax}
          onClick={() => onChange(withMark(parts, marks, first, to))}
        />
      ))}
      <Button
        kind="quiet"
        icon={X}
        label={`Remove ${title}`}
        onClick={() => onChange(marks.filter((other) => other !== mark))}
      />
    </li>
  );
}
