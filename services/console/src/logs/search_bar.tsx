/** The controls that describe a search. */

import { useQuery } from "@tanstack/react-query";
import { CircleHelp, Layers, Pause, Play, Search } from "lucide-react";
import { useEffect, useRef, useState } from "react";
import { allTopics } from "../api/queries";
import { type Params, setParams } from "../route";
import { Button } from "../ui/button";
import { CompletingInput } from "../ui/completing_input";
import { completeTopics, Vocabulary } from "./model/completion";
import { topicList } from "./model/query";
import { ageMs, DEFAULT_SINCE, type Spec } from "./model/spec";
import { RangePicker } from "./range_picker";
import type { RunningSearch } from "./search/use_search";
import { SyntaxDialog } from "./syntax_dialog";

const LEARNED_LINES = 200;

interface Props {
  spec: Spec;
  isLive: boolean;
  search: RunningSearch;
  onChange: (changes: Params) => void;
}

/** A text that the user can edit, and that is replaced whenever `applied` changes. */
function useDraft(applied: string) {
  const [state, setState] = useState({ applied, draft: applied });
  if (state.applied !== applied) setState({ applied, draft: applied });
  return [state.draft, (draft: string) => setState({ applied, draft })] as const;
}

export function SearchBar({ spec, isLive, search, onChange }: Props) {
  const [query, setQuery] = useDraft(spec.query);
  const [topics, setTopics] = useDraft(spec.topics.join(", "));
  const [wantsTopics, setWantsTopics] = useState(false);
  const [showsSyntax, setShowsSyntax] = useState(false);
  const known = useQuery({ ...allTopics, enabled: wantsTopics, refetchInterval: false });
  const names = known.data?.topics.filter((topic) => !topic.internal).map((topic) => topic.name);
  const { hits } = search;

  const [vocabulary] = useState(() => new Vocabulary());
  // biome-ignore lint/correctness/useExhaustiveDependencies: a live tail changes its lines too often.
  useEffect(
    () => vocabulary.learn(hits.lines.slice(0, LEARNED_LINES)),
    [hits.activity, hits.lines.length > 0],
  );

  const input = useRef<HTMLInputElement>(null);
  const errorPosition = hits.failure?.details.position;
  useEffect(() => {
    if (errorPosition === undefined) return;
    // The broker counts code points, and the text box counts UTF-16 units.
    const at = [...spec.query].slice(0, Number(errorPosition)).join("").length;
    input.current?.focus();
    input.current?.setSelectionRange(at, at);
  }, [errorPosition, spec.query]);

  /** Every control applies the edited texts too. */
  function apply(changes: Params = {}) {
    const list = topicList(topics).join(",");
    onChange({ q: query.trim(), topics: list === "*" ? "" : list, ...changes });
  }

  function goLive() {
    const isRelative = !spec.since || ageMs(spec.since);
    apply({ live: "1", until: "", ...(isRelative ? {} : { since: DEFAULT_SINCE }) });
  }

  return (
    <search>
      <form
        className="search-bar"
        onSubmit={(event) => {
          event.preventDefault();
          apply();
          search.repeat();
        }}
      >
        <div className="input-group topics">
          <Layers aria-hidden />
          <CompletingInput
            label="Topics"
            placeholder="All topics"
            value={topics}
            onChange={setTopics}
            onFocus={() => (wantsTopics ? void known.refetch() : setWantsTopics(true))}
            complete={(text, caret) => completeTopics(names ?? [], text, caret)}
          />
        </div>
        <div className="input-group query">
          <Search aria-hidden />
          <CompletingInput
            label="Query"
            placeholder={'service=shop level>=error "timed out"'}
            shortcut="/"
            inputRef={input}
            invalid={errorPosition !== undefined && query === spec.query}
            value={query}
            onChange={setQuery}
            complete={(text, caret) => vocabulary.complete(text, caret)}
          />
          <Button
            kind="quiet"
            icon={CircleHelp}
            label="Query syntax"
            onClick={() => setShowsSyntax(true)}
          />
        </div>
        <RangePicker spec={spec} period={search.period} onChange={apply} />
        <Button type="submit" kind="primary">
          Search
        </Button>
        <Button
          className={`live ${isLive ? "is-live" : ""}`}
          icon={isLive ? Pause : Play}
          data-shortcut="l"
          onClick={isLive ? () => setParams({ live: "" }) : goLive}
        >
          {isLive ? "Pause" : "Live"}
        </Button>
      </form>
      {showsSyntax && <SyntaxDialog onClose={() => setShowsSyntax(false)} />}
    </search>
  );
}
