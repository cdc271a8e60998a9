/** A count or a statistic of the hits, by any fields. */

import type { FieldSummary } from "@millstream/v1/search_fields_pb";
import { Sigma } from "lucide-react";
import { useMemo } from "react";
import { sentence } from "../../api/failure";
import { decimal } from "../../text/numbers";
import { NoticePanel, withCode } from "../../ui/notices";
import { Empty } from "../../ui/states";
import { rangeParams } from "../model/spec";
import { TABS, type View } from "../model/view";
import { linesHref } from "../navigation";
import { exclusionColumn } from "../results/exclusion";
import { ScanNotices, Unfinished } from "../results/scan_states";
import type { RunningSearch } from "../search/use_search";
import { ChartControls } from "./chart_controls";
import { GroupGraph } from "./group_graph";
import { GroupTable } from "./group_table";
import { lacksField } from "./statistics";
import type { GroupScan } from "./use_groups";

interface Props {
  scan: GroupScan;
  search: RunningSearch;
  query: string;
  view: View;
}

export function ChartTab({ fields, ...props }: Props & { fields: readonly FieldSummary[] }) {
  return (
    <>
      <ChartControls search={props.search} view={props.view} fields={fields} />
      <div className="view groups">
        <NoticePanel title={TABS.chart}>
          <ScanNotices scan={props.scan} search={props.search} />
        </NoticePanel>
        <Result {...props} />
      </div>
    </>
  );
}

function Result({ scan, search, query, view }: Props) {
  const { responses, progress } = scan;
  const groups = useMemo(() => responses?.flatMap(({ counts }) => counts) ?? [], [responses]);
  const axis = responses?.[0]?.axis;
  if (lacksField(view.statistic))
    return <Empty icon={Sigma} title="Choose the field of the statistic" />;
  if (scan.activity !== "idle" || !axis) return <Unfinished scan={scan} />;

  const error = Math.max(0, ...groups.map(({ statistics }) => statistics[0]?.relativeError ?? 0));
  const cut = progress?.cut?.message;
  const certainty = /^(distinct|occurrences)/.test(view.statistic) ? " in 99 of 100 cases" : "";
  const remarks = [
    cut && !progress.warnings.includes(cut) && sentence(cut),
    error && `Values are approximate, within ${decimal(100 * error)}%${certainty}.`,
  ].filter(Boolean);
  return (
    <>
      {remarks.length > 0 && <p role="note">{withCode(remarks.join(" "))}</p>}
      {view.asTable ? (
        <GroupTable
          groups={groups}
          name="groups"
          hrefOf={(condition, more) =>
            linesHref(query, condition, { ...rangeParams(search.pinned()), ...more })
          }
          actions={[exclusionColumn("group")]}
          view={view}
        />
      ) : (
        <GroupGraph groups={groups} axis={axis} search={search} query={query} view={view} />
      )}
    </>
  );
}
