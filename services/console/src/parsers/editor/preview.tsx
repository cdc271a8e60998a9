/** Shows what a format finds in the newest lines, while the user edits it. */

import type { ParserSample, TestParserResponse } from "@millstream/v1/parser_service_pb";
import { keepPreviousData, useQuery } from "@tanstack/react-query";
import { testParser } from "../../api/clients";
import { classOf } from "../../logs/model/levels";
import type { Spec } from "../../logs/model/spec";
import { escaped, oneLine } from "../../text/escapes";
import { count, counted, percent } from "../../text/numbers";
import { zonedDateTime } from "../../text/times";
import { Badge, Meter } from "../../ui/layout";
import { Loaded, UnreadPartitions, Warnings } from "../../ui/states";
import { useIsSettled } from "../../ui/typing";
import { type Draft, parserOf } from "../model/definition";
import type { Scope } from "../model/notations";
import { testExtraction } from "./trials";

const TYPING_PAUSE_MS = 400;
const TEXT_LENGTH_MAX = 300;

export function Preview({ draft, scope, spec }: { draft: Draft; scope: Scope; spec: Spec }) {
  const key = JSON.stringify([draft, scope, spec]);
  const { since, until } = spec;
  const query = useQuery({
    queryKey: ["format", key],
    queryFn: async ({ signal }) =>
      scope === "search"
        ? testExtraction(draft, spec, signal)
        : testParser({ parser: parserOf(draft), since, until }, { signal }),
    enabled: useIsSettled(key, TYPING_PAUSE_MS),
    placeholderData: keepPreviousData,
    refetchInterval: false,
    staleTime: "static",
    gcTime: 0,
  });
  return (
    <section className="form" aria-label="Preview" aria-busy={query.isPlaceholderData}>
      <Loaded query={query}>{(result) => <Result result={result} scope={scope} />}</Loaded>
    </section>
  );
}

function Result({ result, scope }: { result: TestParserResponse; scope: Scope }) {
  const { testedLines, matchedLines, samples, warnings, failures } = result;
  const share = matchedLines / testedLines;
  return (
    <>
      <UnreadPartitions failures={failures} />
      <Warnings texts={warnings} />
      <div className="preview">
        {testedLines ? (
          <p role="status">
            <b>
              The format {scope === "search" ? "finds all its fields in" : "matches"}{" "}
              {count(matchedLines)} of {counted(testedLines, "line")}
            </b>{" "}
            ({percent(share)})
            <Meter fraction={share} tone={share === 1 ? "ok" : "warning"} />
          </p>
        ) : (
          <p role="status">There are no lines to try the format on.</p>
        )}
        <ol className="samples">
          {samples.map((sample, index) => (
            // biome-ignore lint/suspicious/noArrayIndexKey: lines can be equal.
            <Sample key={index} sample={sample} />
          ))}
        </ol>
      </div>
    </>
  );
}

function Sample({ sample: { text, matched, fields, level, timeMs } }: { sample: ParserSample }) {
  return (
    <li>
      <code className="muted">{oneLine(text, TEXT_LENGTH_MAX)}</code>
      <div>
        {!matched && <Badge tone="warning">{fields.length ? "Incomplete" : "No match"}</Badge>}
        {matched && level && <span className={`badge ${classOf(level)}`}>{level}</span>}
        {matched && timeMs !== undefined && <Badge tone="neutral">{zonedDateTime(timeMs)}</Badge>}
        {fields.map(({ name, value }) => (
          <code key={name}>
            <b>{escaped(name)}=</b>
            {oneLine(value, TEXT_LENGTH_MAX)}
          </code>
        ))}
      </div>
    </li>
  );
}
