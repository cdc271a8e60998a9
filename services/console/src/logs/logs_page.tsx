/** The page that searches logs. Its whole state is in the URL. */

import { useMemo } from "react";
import { hrefWith, navigate, type Params, setParams, useRoute } from "../route";
import { useTitle } from "../ui/layout";
import { parsePlace } from "./model/line";
import { narrowed } from "./model/query";
import { specOf } from "./model/spec";
import { type LineActions, LineActionsContext } from "./record/actions";
import { LinkedLine } from "./record/linked_line";
import { SurroundingsDialog } from "./record/surroundings_dialog";
import { TraceDialog } from "./record/trace_dialog";
import { Histogram } from "./results/histogram";
import { LineList } from "./results/line_list";
import { NoHits } from "./results/no_hits";
import { Problems, Summary } from "./results/summary";
import { useSearch } from "./search/use_search";
import { SearchBar } from "./search_bar";

const NO_DIALOG = { around: "", trace: "", at: "" };

/** Shows another search. The browser's Back button returns to the current one. */
function changeSearch(changes: Params): void {
  navigate(hrefWith({ ...NO_DIALOG, open: "", ...changes }));
}

export function LogsPage() {
  const { params } = useRoute();
  const spec = specOf(params);
  const isLive = params.has("live") && !spec.until;
  const search = useSearch(spec, isLive);
  const { hits } = search;
  useTitle(spec.query || "Logs");

  const actions = useMemo<LineActions>(
    () => ({
      filter: (term) => changeSearch({ q: narrowed(spec.query, term) }),
      showSurroundings: (line) => navigate(hrefWith({ ...NO_DIALOG, around: line.id })),
      showTrace: (term, line) =>
        navigate(hrefWith({ ...NO_DIALOG, trace: term, at: String(line.timestampMs) })),
    }),
    [spec.query],
  );
  const open = params.get("open");
  const linked = parsePlace(open);
  const isLinkedMissing =
    hits.activity !== "searching" && !hits.lines.some((line) => line.id === open);
  const around = parsePlace(params.get("around"));
  const trace = params.get("trace");
  const closeDialog = () => setParams(NO_DIALOG);

  return (
    <LineActionsContext value={actions}>
      <div className="logs">
        <h1 className="visually-hidden">Logs</h1>
        <SearchBar spec={spec} isLive={isLive} search={search} onChange={changeSearch} />
        <Problems search={search} />
        {hits.lines.length > 0 && <Histogram search={search} onZoom={changeSearch} />}
        {linked && isLinkedMissing && (
          <LinkedLine place={linked} onClose={() => setParams({ open: "" })} />
        )}
        <section className="card results" aria-label="Results">
          <Summary spec={spec} isLive={isLive} search={search} />
          {hits.lines.length ? (
            <LineList key={search.id} search={search} openId={open} isLive={isLive} />
          ) : (
            <NoHits spec={spec} search={search} onChange={changeSearch} />
          )}
        </section>
      </div>
      {around && (
        <SurroundingsDialog key={params.get("around")} place={around} onClose={closeDialog} />
      )}
      {trace && (
        <TraceDialog term={trace} timeMs={Number(params.get("at"))} onClose={closeDialog} />
      )}
    </LineActionsContext>
  );
}
