/** A record's value as JSON, text or a hex dump. */

import { escaped } from "../../text/escapes";
import { hexDump } from "../model/formats";
import type { Line } from "../model/line";
import { Highlighted } from "./highlighted";

// Larger values would make the page slow.
const CHARACTERS_MAX = 100_000;
const HEX_BYTES_MAX = 16_384;
const JSON_TOKEN = /("(?:\\.|[^"\\])*":?|-?\d[\d.eE+-]*|true|false|null)/;

function ColoredJson({ text }: { text: string }) {
  return text.split(JSON_TOKEN).map((token, index) => {
    if (index % 2 === 0) return token;
    const kind = token.endsWith(":") ? "name" : token.startsWith('"') ? "string" : "literal";
    return (
      // biome-ignore lint/suspicious/noArrayIndexKey: the tokens have no other identity.
      <span key={index} className={`json-${kind}`}>
        {token}
      </span>
    );
  });
}

export function ValueView({ line, view }: { line: Line; view: "json" | "text" | "hex" }) {
  if (!line.value?.length)
    return <p className="muted">The value is {line.value ? "empty" : "null"}.</p>;
  const json = view === "json" ? line.json() : undefined;
  const isJson = json !== undefined;
  const whole = isJson ? JSON.stringify(json, null, 2) : line.text;
  const text = escaped(whole.slice(0, CHARACTERS_MAX));
  const isCut = view === "hex" ? line.value.length > HEX_BYTES_MAX : whole.length > CHARACTERS_MAX;
  return (
    <>
      {view === "json" && !isJson && (
        <p className="muted">The value is not JSON, so it is shown as text.</p>
      )}
      {view === "hex" ? (
        // biome-ignore lint/a11y/noNoninteractiveTabindex: keyboard users must be able to scroll it.
        <pre className="hex" tabIndex={0}>
          {hexDump(line.value.subarray(0, HEX_BYTES_MAX))}
        </pre>
      ) : (
        <pre>
          {isJson ? (
            <ColoredJson text={text} />
          ) : (
            <Highlighted text={text} matches={line.matches} />
          )}
        </pre>
      )}
      {isCut && (
        <p className="muted">This is only the beginning. Download the value for the rest.</p>
      )}
    </>
  );
}
