/** The totals of a queue's partitions. */

import type { Queue, QueuePartition } from "@millstream/v1/queue_service_pb";
import { sum } from "../text/numbers";

function backlogOf(partitions: QueuePartition[]) {
  const ages = partitions.flatMap(({ oldestAgeMs }) => oldestAgeMs ?? []).map(Number);
  return {
    depth: sum(partitions, (one) => one.depth),
    oldestAgeMs: ages.length ? Math.max(...ages) : undefined,
    inProgress: sum(partitions, (one) => one.inProgress),
    delayed: sum(partitions, (one) => one.delayed),
  };
}

export function topicFiguresOf({ partitions }: Queue) {
  const byTopic = new Map<string, QueuePartition[]>();
  for (const one of partitions) byTopic.set(one.topic, [...(byTopic.get(one.topic) ?? []), one]);
  return [...byTopic].map(([topic, own]) => ({ topic, ...backlogOf(own) }));
}

export function figuresOf({ partitions, deadLetterBacklogs }: Queue) {
  return {
    topics: [...new Set(partitions.map((one) => one.topic))],
    ...backlogOf(partitions),
    deadLetters: sum(deadLetterBacklogs, (one) => one.waiting),
    discarded: sum(partitions, (one) => one.discarded),
    expired: sum(partitions, (one) => one.expired),
    /** The partitions whose leaders did not respond. */
    unknown: partitions.filter((one) => one.endOffset === undefined),
    blocked: partitions.filter((one) => one.problem),
  };
}
