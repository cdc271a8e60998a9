/** The columns that every table of problems has. */

import type { LogPattern, PatternSummary } from "@millstream/v1/search_patterns_pb";
import type { Params } from "../../route";
import { escaped } from "../../text/escapes";
import { count, counted } from "../../text/numbers";
import type { Column } from "../../ui/table";
import { patternExample } from "../trace/model";
import { ChangeBadge, Example, Template } from "./columns";
import { Trend } from "./trend";

const CONSEQUENCES_MAX = 3;

type HrefOf = (params: Params) => string;

function Description({ pattern, hrefOf }: { pattern: LogPattern; hrefOf: HrefOf }) {
  const { problem, template, query, example, lastMs } = pattern;
  // Two problems may differ only in their root causes.
  const [, cause] = template.split(" < ");
  const trace = { trace: example?.traceId, at: String(lastMs), ...patternExample(pattern) };
  return (
    <div className="pattern">
      <div>
        <ChangeBadge pattern={pattern} />
        <a href={hrefOf({ q: query })} title={escaped(template)}>
          {problem?.exceptionType ? (
            <>
              <strong>{escaped(problem.exceptionType)}</strong>
              {problem.place && ` in ${escaped(problem.place)}`}
              {cause && `, caused by ${escaped(cause)}`}
            </>
          ) : (
            <Template text={template} />
          )}
        </a>
      </div>
      <Example pattern={pattern} />
      <div className="problem-facts">
        <Services pattern={pattern} />
        <Versions pattern={pattern} />
        {example?.traceId && <a href={hrefOf({ q: query, ...trace })}>Example trace</a>}
      </div>
      <Consequences pattern={pattern} hrefOf={hrefOf} />
    </div>
  );
}

/** The example shows a single service. */
function Services({ pattern: { problem } }: { pattern: LogPattern }) {
  if (!problem || problem.services.length < 2) return null;
  return (
    <span>
      Services {escaped(problem.services.join(", "))}
      {problem.hasMoreServices && " and others"}
    </span>
  );
}

function Versions({ pattern: { problem } }: { pattern: LogPattern }) {
  if (!problem?.versions.length) return null;
  const { versions, hasMoreVersions } = problem;
  return (
    <span>
      {versions.length > 1 ? "Versions" : "Version"} {escaped(versions.join(", "))}
      {hasMoreVersions && " and others"}
    </span>
  );
}

/** The most frequent consequences are shown, and a click reveals the others. */
function Consequences({ pattern, hrefOf }: { pattern: LogPattern; hrefOf: HrefOf }) {
  const rows = (pattern.problem?.consequences ?? []).map(({ template, query, count: lines }) => (
    <li key={query}>
      <span>{count(lines)} ×</span>{" "}
      <a href={hrefOf({ q: query })}>
        <Template text={template} />
      </a>
    </li>
  ));
  if (!rows.length) return null;
  const others = rows.slice(CONSEQUENCES_MAX);
  return (
    <section className="consequences" aria-label="Consequences">
      <ul>{rows.slice(0, CONSEQUENCES_MAX)}</ul>
      {others.length > 0 && (
        <details>
          <summary>{counted(others.length, "more consequence")}</summary>
          <ul>{others}</ul>
        </details>
      )}
    </section>
  );
}

/** `hrefOf` returns the address of a search with these parameters. */
export function problemColumns(summary: PatternSummary, hrefOf: HrefOf): Column<LogPattern>[] {
  return [
    {
      title: "Problem",
      sortKey: ({ template }) => template,
      cell: (pattern) => <Description pattern={pattern} hrefOf={hrefOf} />,
    },
    { title: "Trend", cell: (pattern) => <Trend pattern={pattern} summary={summary} /> },
    {
      title: "Count",
      numeric: true,
      sortKey: ({ problem }) => problem?.occurrences,
      cell: ({ problem, count: lines }) => (
        <>
          <b title="The errors of one trace count once">
            {summary.ungroupedLines > 0 && "≥"}
            {count(problem?.occurrences ?? lines)}
          </b>
          <small>{counted(lines, "line")}</small>
        </>
      ),
    },
  ];
}
