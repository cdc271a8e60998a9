/** The sidebar and the tabs. */

import { setParams, useRoute } from "../../route";
import { Dialog } from "../../ui/dialog";
import { useIsNarrow } from "../../ui/screen";
import { ChartTab } from "../chart/chart_tab";
import { lacksField } from "../chart/statistics";
import { useGroups } from "../chart/use_groups";
import { FieldList } from "../fields/field_list";
import { useFields } from "../fields/use_fields";
import { command, tabWords } from "../model/command";
import { queryForCommand } from "../model/spans";
import type { Spec } from "../model/spec";
import { listsPatterns, type View } from "../model/view";
import { changeSearch } from "../navigation";
import { PatternsTab } from "../patterns/patterns_tab";
import { usePatterns } from "../patterns/use_patterns";
import type { RunningSearch } from "../search/use_search";
import { groupFigures, patternFigures } from "./figures";
import { Histogram } from "./histogram";
import { LineList } from "./line_list";
import { NoHits } from "./no_hits";
import { SpanSwitch } from "./span_switch";
import { Summary } from "./summary";
import { Toolbar } from "./toolbar";

// Up to this width, the fields open as a dialog.
const CROWDED_WIDTH = 1_000;

interface Props {
  spec: Spec;
  view: View;
  isLive: boolean;
  search: RunningSearch;
}

/**
 * Scans compete for the broker's workers and the browser's six connections. The lines therefore come
 * first, and the fields wait for the current tab. The other tabs scan nothing.
 */
function useScans({ search, view }: Props, showsFields: boolean) {
  const hasHits = search.hits.lines.length > 0;
  const wantsPatterns = hasHits && listsPatterns(view);
  const wantsGroups = hasHits && view.tab === "chart" && !lacksField(view.statistic);
  const patterns = usePatterns(search, view, wantsPatterns);
  const groups = useGroups(search, view, wantsGroups);
  const ofTab = [...(wantsPatterns ? [patterns] : []), ...(wantsGroups ? [groups] : [])];
  const isQuiet =
    ["counting", "idle"].includes(search.counts.activity) &&
    ofTab.every(({ activity }) => activity === "idle" || activity === "stopped");
  const fields = useFields(search.id, "", showsFields && hasHits && isQuiet, search.pinned());
  return { patterns, groups, fields, visible: showsFields ? [...ofTab, fields] : ofTab };
}

export function Results(props: Props) {
  const { spec, view, isLive, search } = props;
  const { params } = useRoute();
  const isCrowded = useIsNarrow(CROWDED_WIDTH);
  const [usual, unusual] = isCrowded ? ["0", "1"] : ["1", "0"];
  const sidebar = params.get("sidebar") ?? usual;
  const showsFields = sidebar === "1";
  const toggleFields = () => setParams({ sidebar: sidebar === usual ? unusual : "" });
  const closeFields = () => setParams({ sidebar: "" });
  const { patterns, groups, fields, visible } = useScans(props, showsFields);
  const tab = search.hits.lines.length ? view.tab : undefined;
  const [scan, figures] =
    view.tab === "chart"
      ? [groups, () => groupFigures(groups, view)]
      : [patterns, () => patternFigures(patterns, view)];
  const words = isLive
    ? ["tail"]
    : tabWords(view, patterns.newSince, groups.responses?.[0]?.axis.intervalMs);
  const query = queryForCommand(spec.query, search.spans);
  return (
    <div className="explorer">
      <section className="card results" aria-label="Results">
        <Toolbar
          {...props}
          command={command(words, { ...spec, query }, new URL(location.href))}
          figures={scan.activity === "idle" ? figures : undefined}
          showsFields={showsFields}
          onToggleFields={toggleFields}
        />
        <SpanSwitch shown={search.spans} />
        {!tab && <NoHits spec={spec} search={search} onChange={changeSearch} />}
        {tab && tab !== "chart" && <Histogram search={search} onZoom={changeSearch} />}
        {tab === "lines" && (
          <LineList
            key={search.id}
            search={search}
            view={view}
            openId={params.get("open")}
            isLive={isLive}
          />
        )}
        {tab && listsPatterns(view) && <PatternsTab scan={patterns} search={search} view={view} />}
        {tab === "chart" && (
          <ChartTab
            scan={groups}
            search={search}
            query={spec.query}
            view={view}
            fields={fields.list?.fields ?? []}
          />
        )}
        <Summary {...props} scans={visible} />
      </section>
      {showsFields && !isCrowded && (
        <section className="card fields" aria-label="Fields of the hits">
          <FieldList scan={fields} search={search} view={view} />
        </section>
      )}
      {showsFields && isCrowded && (
        <Dialog title="Fields of the hits" onClose={closeFields}>
          <div className="fields">
            <FieldList scan={fields} search={search} view={view} onLeave={closeFields} />
          </div>
        </Dialog>
      )}
    </div>
  );
}
