/** Says which spans the results include, and switches to the other choice. */

import { Waypoints } from "lucide-react";
import type { ShownSpans } from "../model/spans";
import { searchHref } from "../navigation";

export function SpanSwitch({ shown }: { shown: ShownSpans }) {
  if (!shown) return null;
  const isAll = shown === "all";
  return (
    <p className="span-switch" role="note">
      <Waypoints aria-hidden />
      {isAll ? "All spans are shown." : "Spans are hidden unless they failed."}
      <a href={searchHref({ spans: isAll ? "failed" : "all" })}>
        {isAll ? "Show only failed spans" : "Show all spans"}
      </a>
    </p>
  );
}
