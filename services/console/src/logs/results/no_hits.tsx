/** What the page shows in place of lines. */

import { CircleAlert, Inbox, Radio, SearchX } from "lucide-react";
import type { Failure } from "../../api/failure";
import type { Params } from "../../route";
import { Button } from "../../ui/button";
import { Empty, Skeleton } from "../../ui/states";
import { isAboutHiddenTopics } from "../model/hidden_topics";
import { ALL_SPANS } from "../model/spans";
import { ALL_TIME, type Spec } from "../model/spec";
import type { RunningSearch } from "../search/use_search";

interface Props {
  spec: Spec;
  search: RunningSearch;
  onChange: (changes: Params) => void;
}

/** True if a search of all topics failed because the user can read none. */
export function isWithoutTopics(failure: Failure | undefined): boolean {
  return failure?.reason === "UNKNOWN_TOPIC" && failure.details.topic === "*";
}

export function NoHits({ spec, search, onChange }: Props) {
  const { activity, failure, progress } = search.hits;
  if (activity === "searching") return <Skeleton rows={10} />;
  if (activity === "live") {
    return (
      <Empty icon={Radio} title="Waiting for new lines">
        <p>Lines that match appear here as they arrive.</p>
      </Empty>
    );
  }
  const foundNoTopic = activity === "idle" && progress?.partitionsTotal === 0;
  const areAllHidden = foundNoTopic && progress.warnings.some(isAboutHiddenTopics);
  // The broker names the principal if ACLs apply to it.
  if (areAllHidden || (isWithoutTopics(failure) && failure?.details.principal)) {
    return (
      <Empty icon={Inbox} title="There are no logs that you may read">
        <p>
          If you expect some, ask an administrator for the permission READ on <code>@logs</code>.
        </p>
      </Empty>
    );
  }
  if (isWithoutTopics(failure) || foundNoTopic) {
    return (
      <Empty icon={Inbox} title="There are no logs yet">
        <p>Send a first line from a terminal:</p>
        <pre>echo hello | millstream ship --service hello -b {location.host}</pre>
        <p>
          Python programs can log with <code>millstream.logging.MillstreamHandler</code>. For
          example data, start a node with <code>millstream up --sample</code>.
        </p>
        <Button
          kind="primary"
          onClick={() => onChange({ live: "1", until: "", tab: "", order: "" })}
        >
          Wait for lines
        </Button>
      </Empty>
    );
  }
  if (failure?.details.position !== undefined) {
    return (
      <Empty icon={CircleAlert} title="The query has a syntax error">
        <p>
          The cursor marks its position. The question mark in the query box explains the syntax.
        </p>
      </Empty>
    );
  }
  if (failure && ["INVALID_REQUEST", "UNKNOWN_TOPIC"].includes(failure.reason)) {
    return (
      <Empty icon={CircleAlert} title="Check the topics and the time range">
        <Button onClick={() => onChange({ topics: "", since: "", until: "" })}>
          Search the last hour of all topics
        </Button>
      </Empty>
    );
  }
  if (activity === "stopped") {
    return (
      <Empty
        icon={CircleAlert}
        title={failure ? "The search failed" : "The search was stopped before its first hit"}
      >
        <Button onClick={search.loadMore}>{failure ? "Try again" : "Continue"}</Button>
      </Empty>
    );
  }
  return (
    <Empty
      icon={SearchX}
      title={spec.query ? "No lines match" : "There are no lines in this time range"}
    >
      <div className="actions">
        {search.spans === "failed" && (
          <Button onClick={() => onChange(ALL_SPANS)}>Search all spans</Button>
        )}
        {(spec.since || spec.until) && (
          <Button onClick={() => onChange({ since: ALL_TIME, until: "" })}>Search all time</Button>
        )}
        {spec.topics.join() !== "*" && (
          <Button onClick={() => onChange({ topics: "" })}>Search all topics</Button>
        )}
        {spec.query && <Button onClick={() => onChange({ q: "" })}>Clear the query</Button>}
      </div>
    </Empty>
  );
}
