/** One line of a list, which expands to its details. */

import { ChevronRight } from "lucide-react";
import { oneLine } from "../../text/escapes";
import { day, preciseClock } from "../../text/times";
import type { Line } from "../model/line";
import { nameInQuery, shownValue } from "../model/query";
import { Details } from "./details";
import { Highlighted } from "./highlighted";

const MESSAGE_LENGTH_MAX = 400;
const VALUE_LENGTH_MAX = 80;
const EXTRAS_MAX = 8;

interface Props {
  line: Line;
  isOpen: boolean;
  onToggle: () => void;
  showsDay?: boolean;
  /** In a long list, only one line is reached with the Tab key, and the others with the arrows. */
  isTabStop?: boolean;
}

function Pair({ name, value, matches }: { name: string; value: string; matches: Line["matches"] }) {
  const [quote, text] = shownValue(oneLine(value, VALUE_LENGTH_MAX));
  return (
    <span className="extra">
      {` ${nameInQuery(oneLine(name, VALUE_LENGTH_MAX))}=${quote}`}
      <Highlighted text={text} matches={matches} />
      {quote}
    </span>
  );
}

export function LineRow({ line, isOpen, onToggle, showsDay, isTabStop }: Props) {
  const { matches, message, extras } = line;
  return (
    <>
      <button
        type="button"
        className={`line ${line.levelClass}`}
        aria-expanded={isOpen}
        tabIndex={isTabStop === false ? -1 : undefined}
        data-shortcut={isTabStop ? "j" : undefined}
        onClick={onToggle}
      >
        <ChevronRight aria-hidden />
        <time>
          {showsDay && `${day(line.timestampMs)} `}
          {preciseClock(line.timestampMs)}
        </time>
        <span className="level">{oneLine(line.level, VALUE_LENGTH_MAX)}</span>
        <span className="source">{oneLine(line.source, VALUE_LENGTH_MAX)}</span>
        <span className={message ? "message" : "message only-fields"}>
          <Highlighted text={oneLine(message, MESSAGE_LENGTH_MAX)} matches={matches} />
          {!message && !extras.length && (
            <i>{line.value ? oneLine(line.text, VALUE_LENGTH_MAX) || "empty" : "null"}</i>
          )}
          {extras.slice(0, EXTRAS_MAX).map(({ name, value = "null" }, index) => (
            // biome-ignore lint/suspicious/noArrayIndexKey: the elements of an array share a name.
            <Pair key={index} name={name} value={value} matches={matches} />
          ))}
        </span>
      </button>
      {isOpen && <Details line={line} />}
    </>
  );
}
