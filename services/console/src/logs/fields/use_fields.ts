/** Asks the cluster for the fields of some lines. */

import { listFields } from "../../api/clients";
import { useScan } from "../search/scan";

type Request = Parameters<typeof listFields>[0];

// The user has not asked for this scan, so it must not occupy the brokers for minutes.
const SCAN_MS_MAX = 5_000;
const SHORT_REST_BYTES = 32 << 20;

/** The `list` of a long scan stays provisional until `readAll` is called. See also `useScan`. */
export function useFields(searchId: string, key: unknown, wanted: boolean, request: Request) {
  async function* read(options: { signal: AbortSignal }, limitMs = SCAN_MS_MAX) {
    const endMs = Date.now() + limitMs;
    for await (const response of listFields({ ...request, provisional: true }, options)) {
      yield response;
      const { list, progress } = response;
      const isLong = Date.now() > endMs && (progress?.bytesRemaining ?? 0) > SHORT_REST_BYTES;
      if (isLong && list?.provisional && list.totalLines) return;
    }
  }
  const scan = useScan(searchId, key, wanted, read);
  return {
    ...scan,
    list: scan.responses?.findLast(({ list }) => list)?.list,
    readAll: () => scan.replace((options) => read(options, Infinity)),
  };
}

export type FieldScan = ReturnType<typeof useFields>;
