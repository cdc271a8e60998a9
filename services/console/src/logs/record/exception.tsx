/** The exception of a line, as the broker found it. */

import { escaped, oneLine } from "../../text/escapes";
import type { Line, Thrown } from "../model/line";
import { Highlighted } from "./highlighted";
import "../../styles/record.css";

function titleOf({ type, message }: Thrown): string {
  return message ? `${type}: ${message}` : type;
}

/** Follows the message of a row, and omits an exception that the message already shows. */
export function ExceptionInRow({ line, lengthMax }: { line: Line; lengthMax: number }) {
  const { exception, cause, headline, matches } = line;
  // A group's own message, such as "unhandled errors in a TaskGroup", would displace the error.
  const chain = cause && exception?.type.endsWith("ExceptionGroup") ? [cause] : [exception, cause];
  return chain.map((thrown, isCause) => {
    if (!thrown || headline.includes(titleOf(thrown))) return null;
    const text = oneLine(titleOf(thrown), lengthMax);
    return (
      <span key={isCause ? "cause" : "exception"} className="thrown">
        {isCause ? <i> caused by </i> : headline && " "}
        <Highlighted text={text} matches={matches} />
      </span>
    );
  });
}

/** Begins the details, because the root cause is often in the middle of a long traceback. */
export function Cause({ line }: { line: Line }) {
  const chain = [line.cause, line.exception].filter((thrown) => thrown !== undefined);
  if (!chain.length) return null;
  return (
    <div>
      <h3>Cause</h3>
      <ol className="cause">
        {chain.map((thrown, isEffect) => (
          <li key={isEffect ? "effect" : "cause"}>
            {isEffect > 0 && <span className="muted">which led to </span>}
            <span className="thrown">
              <Highlighted text={escaped(titleOf(thrown))} matches={line.matches} />
            </span>
            {thrown.frame && <span className="muted"> in {escaped(thrown.frame)}</span>}
          </li>
        ))}
      </ol>
    </div>
  );
}
