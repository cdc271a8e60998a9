/** The result of a panel, with its own errors and warnings. */

import {
  type DashboardPanel,
  DashboardPanelKind as Kind,
} from "@millstream/v1/dashboard_service_pb";
import type { SearchProgress } from "@millstream/v1/search_service_pb";
import { memo } from "react";
import { sentence } from "../../api/failure";
import { isAboutHiddenTopics } from "../../logs/model/hidden_topics";
import { ScanNotices } from "../../logs/results/scan_states";
import { unreadableSummary } from "../../logs/search/remarks";
import { RemovalNote } from "../../policies/removal_note";
import { escaped } from "../../text/escapes";
import { Notice, Skeleton } from "../../ui/states";
import { viewOfPanel } from "../model/panel";
import { Figure, PartView } from "./parts";
import type { Result } from "./use_result";

const NEEDS_DURATION = (
  <>
    Add <code>$request_time</code> to the end of nginx's <code>log_format</code>, or log a field
    with a unit, such as <code>duration_ms</code>.
  </>
);

interface Props {
  panel: DashboardPanel;
  result?: Result;
  /** Distinguishes the panel's tables from the others on the page. */
  name: string;
}

/** The progress of searches and the results of other panels do not render it again. */
export const SearchResult = memo(function SearchResult({ panel, result, name }: Props) {
  if (!result) return <Skeleton rows={panel.kind === Kind.NUMBER ? 1 : 4} />;
  if (result.failure) return <Notice tone="bad">{escaped(result.failure.message)}</Notice>;
  const { part, progress } = result;
  const isIncomplete = Boolean(progress?.failures.length);
  if (progress?.partitionsTotal === 0) return <NoTopics progress={progress} />;
  return (
    <>
      <Notices {...result} kind={panel.kind} />
      {panel.kind === Kind.NUMBER ? (
        <Figure
          spec={result.spec}
          view={viewOfPanel(panel)}
          group={part && "groups" in part ? part.groups[0] : undefined}
          isIncomplete={isIncomplete}
        />
      ) : (
        part && <PartView key={part.spec.query} part={part} name={name} />
      )}
      {!part && panel.kind !== Kind.NUMBER && (
        <p className="panel-empty">
          {isIncomplete ? "The result is unknown." : <WhyEmpty panel={panel} result={result} />}
        </p>
      )}
      {part && panel.kind === Kind.ROUTES && !part.view.statistic && (
        <p className="remark">
          These are the busiest routes, because their lines have no duration. {NEEDS_DURATION}
        </p>
      )}
      {progress?.hidesSpans && <p className="remark">Spans are left out unless they failed.</p>}
      {part && <Cut {...result} />}
      <Unreadable {...result} />
      <RemovalNote policies={progress?.removingPolicies ?? []} />
    </>
  );
});

/** True if the viewer may not read some of the topics. The dashboard says so once for all panels. */
export function leavesOutTopics({ progress }: Result): boolean {
  return progress?.warnings.some(isAboutHiddenTopics) ?? false;
}

/** A panel without routes explains that itself, so it omits the warning about that field. The
 * dashboard shows the advice of all panels once. */
function Notices({ progress, part, kind }: Result & { kind: Kind }) {
  if (!progress) return null;
  const isExplained = kind === Kind.ROUTES && !part;
  const hints = part || isExplained ? progress.negatedHints : progress.hints;
  const texts = new Set([...progress.warnings, ...progress.transactionHints, ...hints]);
  const warnings = [...texts]
    .filter((text) => !isAboutHiddenTopics(text) && !unreadableSummary(text))
    .filter((text) => !progress.notes.includes(text))
    .filter((text) => !(isExplained && text.includes("has @route")));
  return (
    <ScanNotices scan={{ activity: "idle", progress: { ...progress, warnings, notes: [] } }} />
  );
}

/** Every panel of a topic has this warning, so its reasons are folded. */
function Unreadable({ progress }: Result) {
  const warning = progress?.warnings.find(unreadableSummary);
  if (!warning) return null;
  return (
    <details className="remark unreadable">
      <summary>{unreadableSummary(warning)}</summary>
      {escaped(sentence(warning))}
    </details>
  );
}

/** A graph or a table looks complete, unless it says that groups are missing. */
function Cut({ progress }: Result) {
  const message = progress?.cut?.message;
  if (!message || progress.warnings.includes(message)) return null;
  return <p className="remark">{escaped(sentence(message))}</p>;
}

function NoTopics({ progress }: { progress: SearchProgress }) {
  const reasons = [...new Set([...progress.warnings, ...progress.hints])].map(sentence);
  return (
    <p className="panel-empty">
      {escaped(reasons.join(" ")) || "There are no logs yet."} Send lines with{" "}
      <code>millstream ship</code>.
    </p>
  );
}

function WhyEmpty({ panel, result }: { panel: DashboardPanel; result: Result }) {
  if (panel.kind === Kind.ROUTES) {
    return (
      <>
        No line in this time range names a route. This panel needs an access log, or lines with a{" "}
        <code>path</code> and a duration.
      </>
    );
  }
  if (panel.onlyNew)
    return `No ${panel.problems ? "problem" : "pattern"} is new or rising at the end of this time range.`;
  if (panel.problems) return "There are no errors in this time range.";
  if (!result.spec.query) return "There are no lines in this time range.";
  return (
    <>
      No line in this time range matches <code>{escaped(result.spec.query)}</code>.
    </>
  );
}
