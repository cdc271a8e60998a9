/** The hits, grouped by the templates of their messages, or the errors among them as problems. */

import type { LogPattern, PatternSummary } from "@millstream/v1/search_patterns_pb";
import { useState } from "react";
import { DropButton } from "../../policies/drop_button";
import { type Draft, patternDraft } from "../../policies/model/definition";
import { PolicyDialog } from "../../policies/policy_dialog";
import type { Params } from "../../route";
import { count, counted, duration } from "../../text/numbers";
import { clock, dateTime, day } from "../../text/times";
import { Choice } from "../../ui/fields";
import { NoticePanel } from "../../ui/notices";
import { type Column, Table } from "../../ui/table";
import { ageMs, rangeParams } from "../model/spec";
import { TABS, type View } from "../model/view";
import { changeSearch, searchHref } from "../navigation";
import { exclusionColumn } from "../results/exclusion";
import { ScanNotices, Unfinished } from "../results/scan_states";
import type { RunningSearch } from "../search/use_search";
import { patternColumns } from "./columns";
import { problemColumns } from "./problem_columns";
import type { PatternScan } from "./use_patterns";

const PERIODS = ["1m", "5m", "15m", "30m", "1h", "6h", "1d", "7d"];

function shortTime(ms: bigint): string {
  return day(ms) === day(Date.now()) ? clock(ms) : dateTime(ms);
}

function columnsFor(summary: PatternSummary, range: Params): Column<LogPattern>[] {
  const [columns, noun] = summary.hasProblems
    ? [problemColumns, "problem"]
    : [patternColumns, "pattern"];
  return [
    ...columns(summary, (params) => searchHref({ tab: "", ...params, ...range })),
    {
      title: "First",
      minor: true,
      numeric: true,
      sortKey: ({ firstMs }) => firstMs,
      cell: ({ firstMs }) => <time>{shortTime(firstMs)}</time>,
    },
    {
      title: "Last",
      minor: true,
      numeric: true,
      sortKey: ({ lastMs }) => lastMs,
      cell: ({ lastMs }) => <time>{shortTime(lastMs)}</time>,
    },
    exclusionColumn(noun),
  ];
}

interface Props {
  scan: PatternScan;
  search: RunningSearch;
  view: View;
}

export function PatternsTab({ scan, search, view }: Props) {
  const [draft, setDraft] = useState<Draft>();
  const noun = view.tab === "problems" ? "problem" : "pattern";
  const drop: Column<LogPattern> = {
    title: "Drop",
    untitled: true,
    cell: (pattern) =>
      pattern.condition &&
      !pattern.problem && (
        <span className="filters">
          <DropButton onClick={() => setDraft(patternDraft(pattern))} />
        </span>
      ),
  };
  const summary = scan.activity === "idle" && scan.responses?.at(-1)?.summary;
  const patterns = scan.responses?.flatMap((response) => response.patterns) ?? [];
  const changed = patterns.filter(({ change }) => change);
  const size = ({ problem, count: lines }: LogPattern) => problem?.occurrences ?? lines;
  const others = patterns.filter(({ change }) => !change).sort((a, b) => Number(size(b) - size(a)));
  const periods = new Map([view.newSince, ...PERIODS].map((age) => [ageMs(age) ?? 0, age])).set(
    scan.defaultMs,
    "",
  );
  const lengths = [...periods.keys()].filter((ms) => ms && ms < scan.rangeMs).sort((a, b) => a - b);
  return (
    <>
      <div className="view-bar">
        <Choice
          label={`${TABS[view.tab]} to show`}
          options={{ all: "All", new: "New and rising" }}
          value={view.onlyNew ? "new" : "all"}
          onChange={(only) => changeSearch({ only: only === "new" ? only : "" })}
        />
        <select
          aria-label={`Period in which ${noun}s are new`}
          value={scan.recentMs}
          title="The end of the time range is compared with the time before it"
          onChange={({ target }) => changeSearch({ new: periods.get(Number(target.value)) })}
        >
          {lengths.map((ms) => (
            <option key={ms} value={ms}>
              New: last {duration(ms)}
            </option>
          ))}
        </select>
        {summary && (
          <span className="muted minor last">
            {summary.omittedPatterns > 0 && `${count(patterns.length)} of `}
            {counted(patterns.length + summary.omittedPatterns, noun)}, {count(changed.length)} new
            or rising
          </span>
        )}
      </div>
      <div className="view patterns">
        <NoticePanel title={TABS[view.tab]}>
          <ScanNotices scan={scan} search={search} />
        </NoticePanel>
        {summary ? (
          <Table
            name="patterns"
            columns={[...columnsFor(summary, rangeParams(search.pinned())), drop]}
            rows={view.onlyNew ? changed : [...changed, ...others]}
            rowKey={({ query }) => query}
            empty={
              view.onlyNew
                ? `No ${noun} appeared or rose sharply in the last ${duration(scan.recentMs)} of the time range.`
                : `No ${noun}s were found.`
            }
          />
        ) : (
          <Unfinished scan={scan} />
        )}
      </div>
      {draft && <PolicyDialog initial={draft} onClose={() => setDraft(undefined)} />}
    </>
  );
}
