/** What a page shows while its data is missing, stale or empty. */

import type { SearchFailure } from "@millstream/v1/search_service_pb";
import type { UseQueryResult } from "@tanstack/react-query";
import { Lock, type LucideIcon } from "lucide-react";
import type { ReactNode } from "react";
import { sentence } from "../api/failure";
import { useCaller, useFailure } from "../api/queries";
import { counted } from "../text/numbers";
import { clock } from "../text/times";
import { PageNotice, PageNotices } from "./notices";

/** Shows the warnings of a response. */
export function Warnings({ texts }: { texts: readonly string[] }) {
  return <PageNotices tone="warning" texts={texts} />;
}

/** Says that a preview lacks the lines of some partitions. */
export function UnreadPartitions({ failures }: { failures: readonly SearchFailure[] }) {
  const [first] = failures;
  const lack = `${counted(failures.length, "partition")} could not be read.`;
  return first && <PageNotice tone="warning" text={`${lack} ${sentence(first.message)}`} />;
}

export function Empty(props: { icon: LucideIcon; title: string; children?: ReactNode }) {
  return (
    <div className="empty">
      <props.icon aria-hidden />
      <h2>{props.title}</h2>
      {props.children}
    </div>
  );
}

export function NoAccess() {
  const principal = useCaller().data?.identity.principal;
  return (
    <Empty icon={Lock} title="You have no access to this page">
      <p>The ACLs do not give {principal} the permission. Ask an administrator for it.</p>
    </Empty>
  );
}

export function Skeleton({ rows = 4 }: { rows?: number }) {
  return (
    <div className="skeleton" role="status" aria-label="Loading">
      {[...Array(rows).keys()].map((row) => (
        <div key={row} />
      ))}
    </div>
  );
}

/** Renders the data of a query. After a failed refresh, the old data stays, with a warning. */
export function Loaded<T>(props: { query: UseQueryResult<T>; children: (data: T) => ReactNode }) {
  const { data, dataUpdatedAt } = props.query;
  const failure = useFailure(props.query);
  if (data === undefined) {
    return failure ? <PageNotice tone="bad" text={failure.message} /> : <Skeleton />;
  }
  return (
    <>
      {/* The shell reports a lost connection once for the whole page. */}
      {failure && !failure.unreachable && (
        <PageNotice
          tone="warning"
          text={`${failure.message} These figures are from ${clock(dataUpdatedAt)}.`}
        />
      )}
      {props.children(data)}
    </>
  );
}
