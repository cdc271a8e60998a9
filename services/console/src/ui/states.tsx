/** What a page shows while its data is missing, stale or empty. */

import type { UseQueryResult } from "@tanstack/react-query";
import { CircleAlert, Info, type LucideIcon, TriangleAlert } from "lucide-react";
import type { ReactNode } from "react";
import { useFailure } from "../api/queries";
import { escaped } from "../text/escapes";
import { clock } from "../text/times";

const ICONS = { info: Info, warning: TriangleAlert, bad: CircleAlert };

export function Notice({ tone, children }: { tone: keyof typeof ICONS; children: ReactNode }) {
  const Icon = ICONS[tone];
  return (
    <div className={`notice ${tone}`} role={tone === "bad" ? "alert" : "status"}>
      <Icon aria-hidden />
      <div>{children}</div>
    </div>
  );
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
    return failure ? <Notice tone="bad">{escaped(failure.message)}</Notice> : <Skeleton />;
  }
  return (
    <>
      {/* The shell reports a lost connection once for the whole page. */}
      {failure && !failure.unreachable && (
        <Notice tone="warning">
          {escaped(failure.message)} These figures are from {clock(dataUpdatedAt)}.
        </Notice>
      )}
      {props.children(data)}
    </>
  );
}
