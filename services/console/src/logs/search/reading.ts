/** Reads records by their position. */

import { broker, search } from "../../api/clients";
import { checkResults } from "../../api/failure";
import type { Line, RecordAddress } from "../model/line";
import { linesOf } from "./responses";

export interface Surroundings {
  /** In the order of their offsets. */
  lines: Line[];
  hasEarlier: boolean;
  hasLater: boolean;
}

/** Returns the log start offset of a partition, and the end of its readable records. */
export async function readBounds(
  topic: string,
  partition: number,
  signal: AbortSignal,
  waitForTransactions = false,
): Promise<[first: bigint, end: bigint, incomplete?: string]> {
  const queries = (["earliest", "latest"] as const).map((end) => ({
    topic,
    partition,
    position: { kind: { case: end, value: true } },
  }));
  const { answers } = await broker.listOffsets({ queries, waitForTransactions }, { signal });
  checkResults(answers.slice(-1));
  const [first = 0n, end = 0n] = answers.map((answer) => answer.offset);
  return [first, end, answers.at(-1)?.incomplete];
}

/** Reads the records from `before` offsets before a place to `after` offsets after it. */
export async function readAround(
  { topic, partition, offset }: RecordAddress,
  before: number,
  after: number,
  signal: AbortSignal,
): Promise<Surroundings> {
  const [first, end] = await readBounds(topic, partition, signal);
  const within = (wanted: bigint) => (wanted < first ? first : wanted > end ? end : wanted);
  const [start, stop] = [within(offset - BigInt(before)), within(offset + BigInt(after + 1))];
  const lines: Line[] = [];
  if (start < stop) {
    const offsets = { partition, startOffset: start, endOffset: stop };
    const request = { topics: [topic], offsets, interpret: true };
    for await (const response of search(request, { signal })) {
      checkResults(response.progress?.failures.filter(({ permanent }) => !permanent) ?? []);
      for (const line of linesOf(response)) lines.push(line);
    }
  }
  lines.sort((a, b) => Number(a.offset - b.offset));
  return { lines, hasEarlier: start > first, hasLater: stop < end };
}

/** This takes a search, because after an import a partition's first record is not its oldest. */
export async function findOldest(
  topics: string[],
  signal: AbortSignal,
): Promise<number | undefined> {
  let oldestMs: number | undefined;
  for await (const response of search({ topics, limit: 1n }, { signal }))
    oldestMs ??= linesOf(response)[0]?.timestampMs;
  return oldestMs;
}
