/**
 * Keeps the lines of a sender whose clock is ahead from displacing the newest lines.
 *
 * A search without an end includes such lines, and one wrong year can put some into every file of
 * the archive. Once the page has reported them, its other scans therefore end at the present.
 */

import type { SearchHit, SearchResponse } from "@millstream/v1/search_service_pb";
import { brokerNowMs, type Spec } from "../model/spec";
import type { Request } from "./responses";

export const FUTURE_LINES_MAX = 5;
const CLOCK_TOLERANCE_MS = 60_000;

/** Lets the first few future lines of a search pass, and skips the others. */
export class FutureLines {
  /** The time from which lines were skipped, if any were. */
  skippedFromMs?: number;
  readonly #spec: Spec;
  #fromMs?: number;
  #count = 0;

  constructor(spec: Spec) {
    this.#spec = spec;
  }

  /** Yields the responses for a page. If the first begins with too many future lines, a second
   * search gets the present. */
  async *page(
    request: Request,
    run: (request: Request) => AsyncIterable<SearchResponse>,
  ): AsyncGenerator<SearchResponse> {
    if (!request.newestFirst || request.until || request.cursor?.length) return yield* run(request);
    let endsInFuture = false;
    let isReplaced = false;
    for await (const response of run(request)) {
      const { progress, hits } = response;
      this.#fromMs ??= (brokerNowMs(this.#spec, progress) ?? Date.now()) + CLOCK_TOLERANCE_MS;
      const fromMs = this.#fromMs;
      const sinceMs = progress?.sinceMs;
      if (progress?.following || (sinceMs ?? 0) >= fromMs) {
        yield response;
      } else if (!isReplaced) {
        const isFuture = (hit: SearchHit) => (hit.record?.timestampMs ?? 0) >= fromMs;
        const kept = hits.filter((hit) => !isFuture(hit) || ++this.#count <= FUTURE_LINES_MAX);
        if (kept.length < hits.length) this.skippedFromMs = fromMs;
        if (hits.length) endsInFuture = hits.every(isFuture);
        yield { ...response, hits: kept };
        // A tail must keep its call. Any other search need not read the remaining future lines.
        const mayCancel = !request.follow && this.skippedFromMs !== undefined;
        if (!endsInFuture || !(mayCancel || progress?.limitReached)) continue;
        isReplaced = true;
        const since = sinceMs === undefined ? "" : new Date(Number(sinceMs)).toISOString();
        yield* run({ ...request, follow: false, since, until: new Date(fromMs).toISOString() });
        if (mayCancel) return;
      }
    }
  }
}
