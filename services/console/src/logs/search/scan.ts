/** A summary of all hits of a search, such as their fields or patterns, which brokers compute. */

import type { SearchProgress } from "@millstream/v1/search_service_pb";
import { useEffect, useMemo, useRef } from "react";
import { type Failure, failureOf } from "../../api/failure";
import { Store } from "../../store";
import { usePacedStore } from "../../ui/pace";
import { retrying } from "./responses";

const KEPT_SCANS_MAX = 12;

interface Response {
  progress?: SearchProgress;
}

type Call<T> = (options: { signal: AbortSignal }) => AsyncIterable<T>;

export interface ScanState<T> {
  activity: "waiting" | "running" | "idle" | "stopped";
  /** The responses so far. They are complete once the scan is idle. */
  responses?: T[];
  progress?: SearchProgress;
  /** Why the scan waits, or why it has stopped. */
  failure?: Failure;
}

export class Scan<T extends Response> {
  readonly state = new Store<ScanState<T>>({ activity: "waiting" });
  #running?: AbortController;

  /** A scan has no cursor, so it begins again after a temporary failure. */
  async run(call: Call<T>): Promise<void> {
    this.#running?.abort();
    this.#running = new AbortController();
    const { signal } = this.#running;
    let responses: T[] = [];
    const begin = (failure?: Failure) => {
      responses = [];
      this.state.set({ activity: "running", failure });
    };
    begin();
    try {
      for await (const response of retrying(call, signal, begin)) {
        responses = [...responses, response];
        this.state.set({ activity: "running", responses, progress: response.progress });
      }
      if (signal.aborted) return;
      this.state.set({ activity: "idle", responses, progress: responses.at(-1)?.progress });
    } catch (error) {
      this.state.set({ activity: "stopped", failure: failureOf(error) });
    }
  }

  /** Cancels an unfinished scan. A waiting scan begins again when it is wanted. */
  stop(activity: "waiting" | "stopped"): void {
    if (["idle", "stopped"].includes(this.state.get().activity)) return;
    this.#running?.abort();
    this.state.set({ activity });
  }
}

const urgentOfScan = ({ activity, failure }: ScanState<unknown>) => [activity, failure];

export interface RunningScan extends ScanState<unknown> {
  stop: () => void;
  repeat: () => void;
}

/**
 * Runs a call once for each search and `key`, and only while it is `wanted`. The latest results are
 * kept, so that returning to a tab does not scan again.
 */
export function useScan<T extends Response>(
  searchId: string,
  key: unknown,
  wanted: boolean,
  call: Call<T>,
) {
  // biome-ignore lint/correctness/useExhaustiveDependencies: another search has other results.
  const kept = useMemo(() => new Map<string, Scan<T>>(), [searchId]);
  const id = JSON.stringify(key);
  const scan = kept.get(id) ?? new Scan<T>();
  kept.set(id, scan);
  for (const old of [...kept.keys()].slice(0, -KEPT_SCANS_MAX)) kept.delete(old);

  const latest = useRef(call);
  latest.current = call;
  useEffect(() => {
    if (wanted && scan.state.get().activity === "waiting") void scan.run(latest.current);
    return () => scan.stop("waiting");
  }, [scan, wanted]);
  return {
    ...usePacedStore(scan.state, urgentOfScan),
    stop: () => scan.stop("stopped"),
    repeat: () => void scan.run(call),
    replace: (other: Call<T>) => void scan.run(other),
  };
}
