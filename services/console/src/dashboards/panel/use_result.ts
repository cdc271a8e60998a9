/** Runs the searches of a panel, as the viewer. */

import {
  type DashboardPanel,
  DashboardPanelKind as Kind,
} from "@millstream/v1/dashboard_service_pb";
import type { LogPattern, PatternSummary } from "@millstream/v1/search_patterns_pb";
import type { SearchCount, SearchProgress } from "@millstream/v1/search_service_pb";
import { keepPreviousData, skipToken, useQuery } from "@tanstack/react-query";
import { useState } from "react";
import { listPatterns, search } from "../../api/clients";
import { type Failure, failureOf } from "../../api/failure";
import { countsRequests, statisticText } from "../../logs/chart/statistics";
import { groupResponses } from "../../logs/chart/use_groups";
import type { Axis } from "../../logs/model/buckets";
import { DURATION, type Line, ROUTE } from "../../logs/model/line";
import { narrowed } from "../../logs/model/query";
import { leavesOutSpans } from "../../logs/model/spans";
import type { Spec } from "../../logs/model/spec";
import { listsPatterns, type View } from "../../logs/model/view";
import { recentPeriod } from "../../logs/patterns/use_patterns";
import { linesOf, retrying } from "../../logs/search/responses";
import { Store } from "../../store";
import { iso } from "../../text/times";
import { viewOfPanel } from "../model/panel";
import { requestFilter, SOURCE_FIELDS } from "../model/routes";
import { Slots } from "../model/slots";
import { PANEL_KEY, type Round } from "../use_round";

const LINES_MAX = 10n;
const PATTERNS_MAX = 50;
const ATTEMPTS_MAX = 3;
// A broker runs 32 searches by default, and a browser opens six connections to it.
const slots = new Slots(2);

/** A request may have lines in several buckets and groups, so a graph of requests cannot be summed. */
export interface RequestTotals {
  byGroup: SearchCount[];
  all?: SearchCount;
}

/** What one search has found. `spec` has the filter and the fixed time range. */
export type Part = { spec: Spec; view: View } & (
  | { lines: Line[] }
  | { groups: SearchCount[]; axis: Axis; requests?: RequestTotals }
  | { patterns: LogPattern[]; summary: PatternSummary; recentMs: number }
);

export interface Result {
  /** The panel's search, with the filter and the fixed time range. */
  spec: Spec;
  /** Undefined if nothing was found. */
  part?: Part;
  progress?: SearchProgress;
  failure?: Failure;
}

export function specIn(panel: DashboardPanel, round: Round): Spec {
  const since = round.fromMs === undefined ? "" : iso(round.fromMs);
  const query = narrowed(panel.query, round.filter);
  const failedSpansOnly = panel.kind !== Kind.ROUTES && leavesOutSpans(query);
  return { topics: panel.topics, query, since, until: iso(round.toMs), failedSpansOnly };
}

type OnProgress = (progress?: SearchProgress) => void;

class Loader {
  readonly result: Result;
  readonly #round: Round;
  readonly #signal: AbortSignal;
  readonly #onProgress: OnProgress;

  constructor(spec: Spec, round: Round, signal: AbortSignal, onProgress: OnProgress) {
    this.result = { spec };
    this.#round = round;
    this.#signal = signal;
    this.#onProgress = onProgress;
  }

  async lines(spec: Spec, view: View): Promise<void> {
    const request = { ...spec, newestFirst: true, interpret: true, limit: LINES_MAX };
    const lines = (await this.#read((options) => search(request, options))).flatMap(linesOf);
    if (lines.length) this.result.part = { spec, view, lines };
  }

  async groups(spec: Spec, view: View): Promise<void> {
    const needsTotals = countsRequests(view.statistic) && !view.asTable;
    const { counts, axis } = await this.#count(spec, view, needsTotals);
    const isTotal = (group: SearchCount) => needsTotals && group.bucketStartMs === undefined;
    const groups = counts.filter((group) => !isTotal(group));
    if (!axis || !groups.length) return;
    const { progress } = this.result;
    const totals = progress?.failures.length ? [] : counts.filter(isTotal);
    const requests = await this.#requestTotals(spec, view, totals);
    Object.assign(this.result, { progress, part: { spec, view, groups, axis, requests } });
  }

  async patterns(spec: Spec, view: View): Promise<void> {
    const { newSince, recentMs } = recentPeriod(this.#round, view);
    const options = { includeUnchanged: !view.onlyNew, problems: view.tab === "problems" };
    const request = { ...spec, ...options, newSince, limit: PATTERNS_MAX };
    const responses = await this.#read((to) => listPatterns(request, to));
    const patterns = responses.flatMap((response) => response.patterns);
    const summary = responses.at(-1)?.summary;
    if (summary && patterns.length) this.result.part = { spec, view, patterns, summary, recentMs };
  }

  /** Without any duration, the routes are ranked by their lines. */
  async routes(spec: Spec, view: View): Promise<void> {
    const routed = narrowed(spec.query, `${ROUTE}=*`);
    const requests = narrowed(routed, await this.#requestFilter(spec, routed));
    const statistic = statisticText("p95", DURATION);
    await this.groups(
      { ...spec, query: narrowed(requests, `${DURATION}=*`) },
      { ...view, statistic },
    );
    if (this.result.part || this.result.progress?.partitionsTotal === 0) return;
    await this.groups({ ...spec, query: requests }, { ...view, statistic: "" });
  }

  async #count(spec: Spec, view: View, totals = false) {
    const responses = await this.#read((to) => groupResponses(spec, this.#round, view, to, totals));
    return { counts: responses.flatMap(({ counts }) => counts), axis: responses[0]?.axis };
  }

  /** If a line is in several groups, the total of all requests needs a count of its own. */
  async #requestTotals(spec: Spec, view: View, totals: SearchCount[]): Promise<RequestTotals> {
    const byGroup = totals.filter(({ values }) => values.length === view.groupBy.length);
    const all = totals.find(({ values }) => !values.length);
    if (all || byGroup.length < 2) return { byGroup, all };
    const { counts } = await this.#count(spec, { ...view, asTable: true, groupBy: [] });
    // The graph's notices do not cover the failures of this count.
    return { byGroup, all: this.result.progress?.failures.length ? undefined : counts[0] };
  }

  /** The first search is cheap, and spares a cluster without spans the count. */
  async #requestFilter(panel: Spec, routed: string): Promise<string> {
    const spec = { ...panel, skipDiagnosis: true };
    const anySpan = { ...spec, query: narrowed(spec.query, "span_kind=*"), limit: 1n };
    const spans = await this.#read((options) => search(anySpan, options));
    if (!spans.some(({ hits }) => hits.length)) return "";
    const count = { fields: SOURCE_FIELDS };
    const sources = await this.#read((options) =>
      search({ ...spec, query: routed, count }, options),
    );
    return requestFilter(sources.flatMap(({ counts }) => counts));
  }

  /** Unlike the logs page, a panel stops retrying, so that the other panels get its slot. */
  async #read<T extends { progress?: SearchProgress }>(
    call: (options: { signal: AbortSignal }) => AsyncIterable<T>,
  ): Promise<T[]> {
    let responses: T[] = [];
    let attempts = 0;
    const restart = ({ message }: Failure) => {
      if (++attempts === ATTEMPTS_MAX) throw new Error(message);
      responses = [];
    };
    for await (const response of retrying(call, this.#signal, restart)) {
      responses.push(response);
      this.#onProgress(response.progress);
    }
    this.#signal.throwIfAborted();
    this.result.progress = responses.at(-1)?.progress;
    return responses;
  }
}

/** A failure is a result too, so that it stays visible during the next round. */
async function load(
  panel: DashboardPanel,
  round: Round,
  signal: AbortSignal,
  onProgress: OnProgress,
): Promise<Result> {
  const [spec, view] = [specIn(panel, round), viewOfPanel(panel)];
  const loader = new Loader(spec, round, signal, onProgress);
  try {
    if (panel.kind === Kind.ROUTES) await loader.routes(spec, view);
    else if (view.tab === "chart") await loader.groups(spec, view);
    else if (listsPatterns(view)) await loader.patterns(spec, view);
    else await loader.lines(spec, view);
    return loader.result;
  } catch (error) {
    return { spec, failure: failureOf(error) };
  }
}

/** Returns the result of the latest round that the panel has finished, and a store with its
 * progress. */
export function useResult(panel: DashboardPanel, round?: Round) {
  const [progress] = useState(() => new Store<SearchProgress | undefined>(undefined));
  const onProgress: OnProgress = (latest) => progress.set(latest);
  const { data: result } = useQuery({
    queryKey: [PANEL_KEY, { ...panel, title: "" }, round],
    queryFn: round
      ? ({ signal }) => slots.run(signal, () => load(panel, round, signal, onProgress))
      : skipToken,
    placeholderData: keepPreviousData,
    structuralSharing: false,
    staleTime: "static",
    refetchInterval: false,
    gcTime: 0,
  });
  return { result, progress };
}
