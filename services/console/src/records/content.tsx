/** The key and the value of a record, without the interpretation of a log line. */

import type { Line } from "../logs/model/line";
import { DecodingProblems, ValueButtons, ValueView } from "../logs/record/value_view";
import { href, setParams, useRoute } from "../route";
import { hex, readableText } from "../text/bytes";
import { escaped } from "../text/escapes";
import { counted } from "../text/numbers";
import { iso, zonedDateTime } from "../text/times";
import { Choice } from "../ui/fields";
import { Card } from "../ui/layout";

const VIEWS = { text: "Text", json: "JSON", hex: "Hex" };

function Data({ bytes }: { bytes: Uint8Array | undefined }) {
  if (!bytes?.length) return <i>{bytes ? "empty" : "null"}</i>;
  const text = readableText(bytes);
  if (text !== undefined) return escaped(text);
  return (
    <>
      <i>hex</i> <span>{hex(bytes)}</span>
    </>
  );
}

function usualView({ value, decoding, problem }: Line): keyof typeof VIEWS {
  if (decoding.decodedValue) return problem ? "hex" : "json";
  return value && readableText(value) === undefined ? "hex" : "text";
}

export function Content({ line }: { line: Line }) {
  const { topic, key, value, headers, timestampMs } = line;
  const wanted = useRoute().params.get("view") ?? "";
  const { decodedKey, decodedValue } = line.decoding;
  const view = Object.hasOwn(VIEWS, wanted) ? (wanted as keyof typeof VIEWS) : usualView(line);
  return (
    <Card>
      <div className="details record">
        <div className="field-lists">
          <section>
            <h2>Record</h2>
            <dl className="field-list">
              <div>
                <dt>topic</dt>
                <dd>
                  <a href={href("topics", topic)}>{topic}</a>
                </dd>
              </div>
              <div>
                <dt>key</dt>
                <dd>{decodedKey?.text ? escaped(decodedKey.text) : <Data bytes={key} />}</dd>
              </div>
              <div>
                <dt>time</dt>
                <dd>{zonedDateTime(timestampMs)}</dd>
              </div>
              <div>
                <dt>timestamp</dt>
                <dd>{iso(timestampMs)}</dd>
              </div>
              <div>
                <dt>size</dt>
                <dd>{value ? counted(value.length, "byte") : "none (a tombstone)"}</dd>
              </div>
              {decodedValue?.schemaId ? (
                <div>
                  <dt>schema id</dt>
                  <dd>{decodedValue.schemaId}</dd>
                </div>
              ) : null}
            </dl>
          </section>
          <section aria-label="Headers">
            <h2>Headers</h2>
            {headers.length ? (
              <dl className="field-list">
                {headers.map((header, index) => (
                  // biome-ignore lint/suspicious/noArrayIndexKey: headers may share a name.
                  <div key={index}>
                    <dt>{escaped(header.name)}</dt>
                    <dd>
                      <Data bytes={header.value} />
                    </dd>
                  </div>
                ))}
              </dl>
            ) : (
              <p className="muted">The record has no headers.</p>
            )}
          </section>
        </div>
        <DecodingProblems line={line} />
        <div className="details-bar">
          <h2>Value</h2>
          <Choice
            label="View"
            options={VIEWS}
            value={view}
            onChange={(to) => setParams({ view: to })}
          />
          <div className="actions">
            <ValueButtons line={line} />
          </div>
        </div>
        <ValueView line={line} view={view} />
      </div>
    </Card>
  );
}
