/** Reads records by their position. */

import { broker } from "../../api/clients";
import { checkResults } from "../../api/failure";
import { allTopics, queryClient } from "../../api/queries";
import { Line, type Place } from "../model/line";
import { selects } from "../model/query";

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
    const request = {
      topic,
      partitions: [partition],
      start: { kind: { case: "offset", value: start } as const },
      stop: { kind: { case: "offset", value: stop } as const },
    };
    for await (const { records } of broker.subscribe(request, { signal })) {
      lines.push(...records.map((record) => new Line(topic, record)));
    }
  }
  return { lines, hasEarlier: start > first, hasLater: stop < end };
}

export async function findOldest(entries: string[]): Promise<number | undefined> {
  const { topics } = await queryClient.fetchQuery(allTopics);
  const isSelected = ({ name, internal }: (typeof topics)[number]) =>
    entries.some((entry) => (internal ? entry === name : selects(entry, name)));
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
