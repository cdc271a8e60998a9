/** The fields of all hits, for the sidebar. */

import { Search } from "lucide-react";
import { useCallback, useMemo, useRef, useState } from "react";
import { setParams, useRoute } from "../../route";
import { count, counted } from "../../text/numbers";
import { Button } from "../../ui/button";
import { NoticePanel } from "../../ui/notices";
import { Skeleton } from "../../ui/states";
import { ranked } from "../model/ranking";
import { joinNames, namesParam, splitNames, toggled, type View } from "../model/view";
import { ScanNotices } from "../results/scan_states";
import type { RunningSearch } from "../search/use_search";
import { FieldEntry } from "./field_entry";
import type { FieldScan } from "./use_fields";

const EXPANDED = ["level", "service", "status"];
const SHOWN_MAX = 100;

interface Props {
  scan: FieldScan;
  search: RunningSearch;
  view: View;
  /** Called before a click changes the results. */
  onLeave?: () => void;
}

export function FieldList({ scan, search, view, onLeave }: Props) {
  const { hits, counts } = search;
  const [typed, setTyped] = useState("");
  const names = useRoute().params.get("fields") ?? joinNames(EXPANDED);
  const expanded = splitNames(names);
  const toggle = useCallback(
    (name: string) => setParams({ fields: namesParam(toggled(splitNames(names), name), EXPANDED) }),
    [names],
  );
  const isEmpty = !hits.lines.length && hits.activity !== "searching";
  const isHeldUp = [hits, counts].some(({ activity }) => activity === "stopped");
  const isStopped = scan.activity === "stopped" || (scan.activity === "waiting" && isHeldUp);
  // The previous list stays, dimmed, until the next arrives, so that a filter keeps the position.
  const previous = useRef(scan.list);
  if (scan.list || isEmpty || isStopped) previous.current = scan.list;
  const list = previous.current;
  const fields = useMemo(() => ranked(list?.fields ?? []), [list]);
  const found = fields.filter(({ name }) =>
    name.toLowerCase().includes(typed.trim().toLowerCase()),
  );
  const isOutdated =
    scan.activity === "idle" &&
    (hits.activity === "live" || (counts.picture?.total ?? 0) > (list?.totalLines ?? 0));
  return (
    <>
      <label className="filter-box">
        <Search aria-hidden />
        <input
          type="search"
          aria-label="Find a field"
          placeholder="Find a field"
          value={typed}
          onChange={({ target }) => setTyped(target.value)}
        />
      </label>
      <div className="field-entries">
        <NoticePanel title="Fields">
          <ScanNotices scan={scan} search={search} />
        </NoticePanel>
        {isEmpty && <p>The fields of the matching lines appear here.</p>}
        {!isEmpty && isStopped && <Button onClick={scan.repeat}>List the fields</Button>}
        {!isEmpty && !isStopped && !list && <Skeleton rows={8} />}
        {list && (
          <ol inert={!scan.list}>
            {found.slice(0, SHOWN_MAX).map((field) => (
              <FieldEntry
                key={field.name}
                field={field}
                totalLines={Number(list.totalLines)}
                view={view}
                isOpen={expanded.includes(field.name)}
                onToggle={toggle}
                onLeave={onLeave}
              />
            ))}
          </ol>
        )}
        {list && !found.length && (
          <p>{typed ? "No field has such a name." : "The lines have no fields."}</p>
        )}
        {found.length > SHOWN_MAX && (
          <p>Type a name to find the other {count(found.length - SHOWN_MAX)}.</p>
        )}
      </div>
      {scan.list && (
        <p className="fields-scope">
          <span>
            {scan.list.omittedFieldLines > 0 && "More than "}
            {counted(scan.list.fields.length, "field")} in {counted(scan.list.totalLines, "line")}
            {scan.list.provisional && " so far"}
          </span>
          {scan.activity === "idle" && scan.list.provisional && (
            <button type="button" onClick={scan.readAll}>
              Read all
            </button>
          )}
          {isOutdated && !scan.list.provisional && (
            <button type="button" onClick={hits.activity === "live" ? scan.repeat : search.repeat}>
              Refresh
            </button>
          )}
        </p>
      )}
    </>
  );
}
