/** Reads records by their position. */

import { broker, search } from "../../api/clients";
import { checkResults } from "../../api/failure";
import { allTopics, queryClient } from "../../api/queries";
import type { Line, Place } from "../model/line";
import { LOG_TOPICS, selects } from "../model/query";
import { linesOf } from "./responses";

export interface Surroundings {
  /** In the order of their offsets. */
  lines: Line[];
  hasEarlier: boolean;
  hasLater: boolean;
}

/** Reads the records from `before` offsets before a place to `after` offsets after it. */
export async function readAround(
  { topic, partition, offset }: Place,
  before: number,
  after: number,
  signal: AbortSignal,
): Promise<Surroundings> {
  const queries = (["earliest", "latest"] as const).map((end) => ({
    topic,
    partition,
    position: { kind: { case: end, value: true } },
  }));
  const { answers } = await broker.listOffsets({ queries }, { signal });
  checkResults(answers.slice(-1));
  const [first = 0n, end = 0n] = answers.map((answer) => answer.offset);
  const within = (wanted: bigint) => (wanted < first ? first : wanted > end ? end : wanted);
  const [start, stop] = [within(offset - BigInt(before)), within(offset + BigInt(after + 1))];
  const lines: Line[] = [];
  if (start < stop) {
    const offsets = { partition, startOffset: start, endOffset: stop };
    const request = { topics: [topic], offsets, interpret: true };
    for await (const response of search(request, { signal })) {
      checkResults(response.progress?.failures.filter(({ permanent }) => !permanent) ?? []);
      for (const line of linesOf(response)) {
        // During an upgrade, a load balancer may choose a broker that ignores `offsets`.
        if (line.partition !== partition || line.offset < start || line.offset >= stop)
          throw new Error("This broker is older than the console. Reload the page.");
        lines.push(line);
      }
    }
  }
  lines.sort((a, b) => Number(a.offset - b.offset));
  return { lines, hasEarlier: start > first, hasLater: stop < end };
}

export async function findOldest(entries: string[]): Promise<number | undefined> {
  const { topics } = await queryClient.fetchQuery(allTopics);
  // Only the broker knows the log topics. The oldest record of any topic is early enough.
  const isSelected = ({ name, internal }: (typeof topics)[number]) =>
    entries.some((entry) =>
      internal ? entry === name : entry === LOG_TOPICS || selects(entry, name),
    );
  const position = { kind: { case: "timestampMs", value: 0n } as const };
  const queries = topics
    .filter((topic) => topic.recordCount && isSelected(topic))
    .flatMap(({ name, partitionCount }) =>
      [...Array(partitionCount).keys()].map((partition) => ({ topic: name, partition, position })),
    );
  const { answers } = await broker.listOffsets({ queries });
  const times = answers.flatMap(({ timestampMs }) =>
    timestampMs === undefined ? [] : Number(timestampMs),
  );
  return times.length ? times.reduce((a, b) => Math.min(a, b)) : undefined;
}
