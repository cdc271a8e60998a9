/** The result of a panel, with its own errors and warnings. */

import {
  type DashboardPanel,
  DashboardPanelKind as Kind,
} from "@millstream/v1/dashboard_service_pb";
import type { SearchProgress } from "@millstream/v1/search_service_pb";
import { AclOperation } from "@millstream/v1/security_service_pb";
import { memo } from "react";
import { sentence } from "../../api/failure";
import { useMayOn } from "../../api/permissions";
import { isAboutHiddenTopics } from "../../logs/model/hidden_topics";
import { ScanNotices } from "../../logs/results/scan_states";
import { unreadableSummary } from "../../logs/search/remarks";
import { RemovalNote } from "../../policies/removal_note";
import { escaped } from "../../text/escapes";
import { counted } from "../../text/numbers";
import { PageNotice, PageNotices, withCode } from "../../ui/notices";
import { Skeleton } from "../../ui/states";
import { viewOfPanel } from "../model/panel";
import { Figure, logsHref, PartView } from "./parts";
import type { Result } from "./use_result";

const NO_DURATIONS =
  "These are the busiest routes, because their lines have no duration. Add `$request_time` to the " +
  "end of nginx's `log_format`, or log a field with a unit, such as `duration_ms`.";
// Each search samples other fields, so the warnings of two panels would differ only in these.
const FIELD_EXAMPLES = / (Their fields|Fields with numbers) include .*/;
const HIDDEN_TOPICS = "The figures cover the topics that you may read. Others are left out.";
/** The default topic of `millstream ship`. */
const SHIP_TOPIC = "logs";

interface Props {
  panel: DashboardPanel;
  result?: Result;
  /** Distinguishes the panel's tables from the others on the page. */
  name: string;
}

/** The progress of searches and the results of other panels do not render it again. */
export const SearchResult = memo(function SearchResult({ panel, result, name }: Props) {
  if (!result) return <Skeleton rows={panel.kind === Kind.NUMBER ? 1 : 4} />;
  if (result.failure) return <PageNotice tone="bad" text={result.failure.message} />;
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
        <PageNotice tone="note" text={NO_DURATIONS} />
      )}
      {part && <Cut {...result} />}
      {progress?.hidesSpans && (
        <PageNotice tone="note" text="Spans are left out unless they failed." />
      )}
      {progress?.warnings.some(isAboutHiddenTopics) && (
        <PageNotice tone="note" text={HIDDEN_TOPICS} />
      )}
      <Unreadable {...result} />
      <PageNotices tone="info" texts={progress?.notes ?? []} />
      <RemovalNote policies={progress?.removingPolicies ?? []} />
    </>
  );
});

/** A panel without routes explains that itself, so it omits the warning about that field. */
function Notices({ progress, part, kind }: Result & { kind: Kind }) {
  if (!progress) return null;
  const isExplained = kind === Kind.ROUTES && !part;
  const hints = part || isExplained ? progress.negatedHints : progress.hints;
  const texts = new Set([...progress.warnings, ...hints]);
  const warnings = [...texts]
    .filter((text) => !isAboutHiddenTopics(text) && !unreadableSummary(text))
    .filter((text) => !progress.notes.includes(text))
    .filter((text) => !(isExplained && /has `?@route/.test(text)))
    .map((text) => text.replace(FIELD_EXAMPLES, ""));
  return (
    <ScanNotices scan={{ activity: "idle", progress: { ...progress, warnings, notes: [] } }} />
  );
}

/** The reasons are long, so they are folded. */
function Unreadable({ progress }: Result) {
  const warning = progress?.warnings.find(unreadableSummary);
  if (!warning) return null;
  const text = `${unreadableSummary(warning)}.`;
  return <PageNotice tone="warning" text={text} details={[sentence(warning)]} />;
}

/** A result looks complete, unless its caption says that groups or lines are missing. */
function Cut({ progress, part }: Result) {
  if (part && "lines" in part && progress?.limitReached) {
    const newest = counted(part.lines.length, "line");
    return (
      <p className="remark">
        These are the newest {newest}. <a href={logsHref(part.spec)}>Count and show all lines</a>
      </p>
    );
  }
  const message = progress?.cut?.message;
  if (!message || progress.warnings.includes(message)) return null;
  return <p className="remark">{withCode(sentence(message))}</p>;
}

function NoTopics({ progress }: { progress: SearchProgress }) {
  const reasons = [...new Set([...progress.warnings, ...progress.hints])].map(sentence);
  // Sending lines does not help a user who lacks the permission to read them.
  const mayRead = useMayOn("topics", SHIP_TOPIC)(AclOperation.READ);
  const canHelp = mayRead && !progress.warnings.some(isAboutHiddenTopics);
  const advice = canHelp ? " Send lines with `millstream ship`." : "";
  const text = `${reasons.join(" ") || "There are no logs yet."}${advice}`;
  return (
    <>
      <PageNotice tone="info" text={text} />
      <p className="panel-empty">There is no topic to search.</p>
    </>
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
