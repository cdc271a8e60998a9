/** The page that searches logs. Its whole state is in the URL. */

import { memo, useEffect, useMemo, useState } from "react";
import { ExtractDialog } from "../parsers/extract_dialog";
import { hrefWith, navigate, setParams, useRoute } from "../route";
import { useTitle } from "../ui/layout";
import { NoticeScope, SharedNotices } from "../ui/notices";
import { Skeleton } from "../ui/states";
import { SearchBar } from "./bar/search_bar";
import { type Line, parsePlace } from "./model/line";
import { narrowed } from "./model/query";
import { specOf } from "./model/spec";
import { viewOf } from "./model/view";
import { changeSearch, NO_DIALOG } from "./navigation";
import { type LineActions, LineActionsContext } from "./record/actions";
import { LinkedLine } from "./record/linked_line";
import { SurroundingsDialog } from "./record/surroundings_dialog";
import { Results } from "./results/results";
import { Problems } from "./results/summary";
import { searchedTopics, useStartingTopics } from "./search/topics";
import { useSearch } from "./search/use_search";
import { ExampleSearch } from "./trace/example";
import { TraceDialog } from "./trace/trace_dialog";

/** An address without parameters starts a search. Any other names all topics by naming none. */
export const LogsPage = memo(function LogsPage() {
  return useRoute().params.size ? <Search /> : <Start />;
});

function Start() {
  const topics = useStartingTopics();
  useEffect(() => topics && setParams({ topics: topics.join() }), [topics]);
  return <Skeleton rows={10} />;
}

function Search() {
  const { params } = useRoute();
  const spec = specOf(params);
  const view = useMemo(() => viewOf(params), [params]);
  const isLive = params.has("live") && !spec.until && view.tab === "lines" && !view.oldestFirst;
  const search = useSearch(spec, isLive, view.oldestFirst && view.tab === "lines");
  const { hits } = search;
  const [example, setExample] = useState<Line>();
  useTitle(spec.query || "Logs");
  const topics = spec.topics.join();
  useEffect(() => searchedTopics.set(topics.split(",")), [topics]);

  const actions = useMemo<LineActions>(
    () => ({
      filter: (term) => changeSearch({ q: narrowed(spec.query, term) }),
      extractFields: setExample,
      showSurroundings: (line) => navigate(hrefWith({ ...NO_DIALOG, around: line.id })),
      showTrace: (id, line) =>
        navigate(hrefWith({ ...NO_DIALOG, trace: id, at: String(line.timestampMs) })),
    }),
    [spec.query],
  );
  const open = params.get("open");
  const linked = parsePlace(open);
  const isLinkedMissing =
    hits.activity !== "searching" && !hits.lines.some((line) => line.id === open);
  const around = parsePlace(params.get("around"));
  const trace = params.get("trace");
  const exampleKind = params.get("example");
  const closeDialog = () => setParams(NO_DIALOG);

  return (
    <LineActionsContext value={actions}>
      <div className="logs">
        <NoticeScope>
          <h1 className="visually-hidden">Logs</h1>
          <SearchBar spec={spec} isLive={isLive} search={search} onChange={changeSearch} />
          <Problems spec={spec} search={search} />
          <SharedNotices />
          {exampleKind && !trace && !open && <ExampleSearch spec={spec} kind={exampleKind} />}
          {linked && isLinkedMissing && (
            <LinkedLine place={linked} onClose={() => setParams({ open: "" })} />
          )}
          <Results spec={spec} view={view} isLive={isLive} search={search} />
        </NoticeScope>
      </div>
      {around && (
        <SurroundingsDialog key={params.get("around")} place={around} onClose={closeDialog} />
      )}
      {trace && (
        <TraceDialog
          key={trace}
          id={trace}
          timeMs={Number(params.get("at")) || 0}
          isExample={Boolean(exampleKind)}
          onClose={closeDialog}
        />
      )}
      {example && (
        <ExtractDialog
          line={example}
          spec={spec}
          onParserCreated={search.repeat}
          onClose={() => setExample(undefined)}
        />
      )}
    </LineActionsContext>
  );
}
