/** Shows that a scan is still running, has failed, or has an incomplete result. */

import type { SearchFailure, SearchProgress } from "@millstream/v1/search_service_pb";
import { CircleAlert } from "lucide-react";
import { sentence } from "../../api/failure";
import { asCode } from "../../text/names";
import { listed } from "../../text/numbers";
import { Button } from "../../ui/button";
import { PageNotice, PageNotices } from "../../ui/notices";
import { Empty, Skeleton, Warnings } from "../../ui/states";
import { routineWarning } from "../model/hidden_topics";
import { adviceOf } from "../search/remarks";
import type { RunningScan, ScanState } from "../search/scan";
import type { RunningSearch } from "../search/use_search";

/** Returns the names of the partitions that a search lacks, for a sentence. */
export function partitionNames(gaps: readonly SearchFailure[], limit?: number): string {
  const names = new Set(gaps.map(({ topic, partition }) => asCode(`${topic}:${partition}`)));
  return listed([...names], limit);
}

/** With the scan's `topics`, a routine warning becomes a note. The page already gives the reason
 * for the gaps in the lines of `search`, and the advice on it. */
export function ScanNotices({
  scan,
  search,
  topics = [],
}: {
  scan: ScanState<unknown>;
  search?: RunningSearch;
  topics?: readonly string[];
}) {
  const { failure, progress, activity } = scan;
  const { failures: gaps = [], warnings = [], notes = [] } = progress ?? {};
  const note = routineWarning(topics, warnings);
  const reason = gaps[0]?.message;
  const because = reason && reason !== search?.hits.gaps[0]?.message ? ` ${sentence(reason)}` : "";
  return (
    <>
      {failure && activity === "stopped" && <PageNotice tone="bad" text={failure.message} />}
      {failure && activity !== "stopped" && (
        <PageNotice tone="warning" text={`${failure.message} Trying again…`} />
      )}
      {gaps.length > 0 && (
        <PageNotice
          tone="warning"
          lead="These figures are incomplete."
          text={`${partitionNames(gaps, 3)} could not be searched.${because}`}
        />
      )}
      <Warnings texts={warnings.filter((text) => text !== note && !notes.includes(text))} />
      {note && <PageNotices tone="note" texts={[note]} />}
      {!(search && adviceOf(search).length) && <PageNotices tone="info" texts={notes} />}
    </>
  );
}

/** A thin bar with the share of the bytes that a running search has covered. */
export function ScanProgress({ progress }: { progress?: SearchProgress }) {
  const done = Number(progress?.bytesSearched ?? 0);
  const fraction = done && done / (done + Number(progress?.bytesRemaining));
  return (
    <progress className="scan-progress" aria-label="Progress of the search" value={fraction} />
  );
}

/** Stands in for the result of a scan that has not finished. */
export function Unfinished({ scan }: { scan: RunningScan }) {
  if (scan.activity !== "stopped") return <Skeleton rows={8} />;
  return (
    <Empty icon={CircleAlert} title={scan.failure ? "The search failed" : "The search was stopped"}>
      <Button onClick={scan.repeat}>Try again</Button>
    </Empty>
  );
}
