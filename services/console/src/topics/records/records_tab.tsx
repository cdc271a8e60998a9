/** The records of a topic, in pages. The selection is in the URL. */

import { ChevronLeft, ChevronRight, Square } from "lucide-react";
import { useRef } from "react";
import { ScanNotices } from "../../logs/results/scan_states";
import type { FeedState } from "../../logs/search/feed";
import { RemovalNote } from "../../policies/removal_note";
import { hrefWith, navigate, useRoute } from "../../route";
import { oneLine } from "../../text/escapes";
import { dateTime, zones } from "../../text/times";
import { Button } from "../../ui/button";
import { Card } from "../../ui/layout";
import { Skeleton, UnreadPartitions } from "../../ui/states";
import { KeyExample } from "./key_example";
import { RecordsBar } from "./records_bar";
import { RecordsTable } from "./records_table";
import { isNewestFirst, type Selection, selectionOf } from "./selection";
import { type RecordsPage, useRecords } from "./use_records";
import "../../styles/topic_records.css";

const KEY_LENGTH_MAX = 80;

function titleOf({ start, page }: Selection): string {
  const side = page < 0 ? "before" : "from";
  if (start.kind === "key") return `History of the key ${oneLine(start.key, KEY_LENGTH_MAX)}`;
  if (start.kind === "offset")
    return `Partition ${start.partition}, ${side} offset ${start.offset}`;
  if (start.kind !== "time") return start.kind === "newest" ? "Newest records" : "Oldest records";
  const ms = Date.parse(start.time);
  return `Records ${side} ${Number.isNaN(ms) ? oneLine(start.time, KEY_LENGTH_MAX) : dateTime(ms)}`;
}

function whyEmpty({ start, filter, page }: Selection, { activity, failure, gaps }: FeedState) {
  if (activity === "live") return "Records appear here as they arrive.";
  if (activity === "stopped") return failure ? "The search failed." : "The search was stopped.";
  if (gaps.length) return "No record was found in the partitions that could be read.";
  if (page) return "There are no further records.";
  if (filter) return "No record matches the filter.";
  if (start.kind === "key") return "No record has exactly this key.";
  if (start.kind === "offset" || start.kind === "time")
    return `There is no record at or after this ${start.kind}.`;
  return "The topic has no records.";
}

function Notices({ records: { state, rows, isLoading } }: { records: RecordsPage }) {
  const { progress, failure, gaps } = state;
  const hints = rows.length || isLoading ? progress?.negatedHints : progress?.hints;
  const warnings = [...new Set([progress?.warnings ?? [], hints ?? []].flat())];
  const activity = state.activity === "stopped" ? "stopped" : "running";
  return (
    <>
      <ScanNotices
        scan={{ activity, failure, progress: progress && { ...progress, warnings, failures: [] } }}
      />
      <UnreadPartitions failures={gaps} />
      <RemovalNote policies={progress?.removingPolicies ?? []} />
    </>
  );
}

function Pager(props: { selection: Selection; records: RecordsPage; onTurn: () => void }) {
  const { selection, records } = props;
  const [previous, next] = isNewestFirst(selection.start) ? ["Newer", "Older"] : ["Older", "Newer"];
  function turn(step: number) {
    navigate(hrefWith({ page: String(selection.page + step || ""), live: "" }));
    props.onTurn();
  }
  return (
    <>
      <Button icon={ChevronLeft} disabled={!records.hasPrevious} onClick={() => turn(-1)}>
        {previous}
      </Button>
      <Button disabled={!records.hasNext} onClick={() => turn(1)}>
        {next}
        <ChevronRight aria-hidden />
      </Button>
    </>
  );
}

export function RecordsTab({ topic, partitionCount }: { topic: string; partitionCount: number }) {
  const selection = selectionOf(useRoute().params);
  const records = useRecords(topic, selection);
  const { rows, state, isLoading } = records;
  const top = useRef<HTMLDivElement>(null);
  const order = isNewestFirst(selection.start) ? "Newest" : "Oldest";
  const lacksKey =
    selection.start.kind === "key" &&
    !selection.filter &&
    !selection.page &&
    state.activity === "idle";
  const status = (
    <div className="actions">
      <span className="muted">
        {state.activity === "live" && <span className="dot ok pulse" aria-hidden />}
        {isLoading
          ? "Searching…"
          : `${order} first, with times in ${zones(rows.map((row) => row.timestampMs))}`}
      </span>
      {isLoading && !selection.isLive && (
        <Button icon={Square} onClick={records.stop}>
          Stop
        </Button>
      )}
      {state.activity === "stopped" && (
        <Button onClick={records.resume}>{state.failure ? "Try again" : "Continue"}</Button>
      )}
    </div>
  );
  return (
    <div ref={top} className="topic-records">
      <RecordsBar selection={selection} partitionCount={partitionCount} onRepeat={records.repeat} />
      <Notices records={records} />
      <Card title={titleOf(selection)} aside={status}>
        {isLoading && !rows.length ? (
          <Skeleton rows={8} />
        ) : (
          <RecordsTable
            lines={rows}
            isFiltered={selection.filter !== ""}
            partitionCount={partitionCount}
            empty={
              <>
                {whyEmpty(selection, state)}
                {lacksKey && <KeyExample topic={topic} />}
              </>
            }
          />
        )}
        {(records.hasPrevious || records.hasNext) && (
          <div className="pager">
            <Pager
              selection={selection}
              records={records}
              onTurn={() => top.current?.scrollIntoView()}
            />
          </div>
        )}
      </Card>
    </div>
  );
}
