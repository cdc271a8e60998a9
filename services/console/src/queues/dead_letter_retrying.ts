/** Reads the waiting dead letters of a queue, and sends them again as `queue retry` does. */

import type { Queue } from "@millstream/v1/queue_service_pb";
import { broker, queues, records } from "../api/clients";
import { checkResults, failureOf } from "../api/failure";
import { placeText } from "../records/address";
import { counted } from "../text/numbers";
import { before, type Letter, letterOf, type Portion, Selection } from "./dead_letter_selection";
import { figuresOf } from "./figures";

// If the page is closed, the next retry sends at most this many letters a second time.
const PORTION_RECORDS_MAX = 100;

export interface Scope {
  groupId: string;
  /** Only the dead letters that came from this topic. Empty: all. */
  source: string;
  limit: number;
}

async function describe(groupId: string, signal?: AbortSignal): Promise<Queue> {
  const { queue } = await queues.describeQueue({ groupId }, { signal });
  if (!queue) throw new Error("the broker did not describe the queue");
  return queue;
}

/** Returns the offsets that each partition of the dead-letter topics has now, and that are unsent. */
async function unsentOffsets(queue: Queue, signal?: AbortSignal) {
  // A topic that the user may not see has a count, but no partitions.
  const backlogs = queue.deadLetterBacklogs.filter(({ nextOffsets }) => nextOffsets.length);
  if (figuresOf(queue).deadLetters && !backlogs.some(({ waiting }) => waiting))
    throw new Error(
      `cannot read the dead letters of ${queue.groupId}: this needs READ on their topic`,
    );
  const places = backlogs.flatMap((backlog) =>
    backlog.nextOffsets.map((retried, partition) => ({ backlog, partition, retried })),
  );
  async function offsets(end: "earliest" | "latest") {
    const position = { kind: { case: end, value: true } };
    const queries = places.map(({ backlog: { topic }, partition }) => ({
      topic,
      partition,
      position,
    }));
    const waitForTransactions = end === "latest";
    const { answers } = await broker.listOffsets({ queries, waitForTransactions }, { signal });
    checkResults(answers);
    return answers;
  }
  const [starts, ends] = places.length ? [await offsets("earliest"), await offsets("latest")] : [];
  return places.map(({ backlog, partition, retried }, index) => {
    const [start = 0n, stop = 0n] = [starts?.[index]?.offset, ends?.[index]?.offset];
    const incomplete = ends?.[index]?.incomplete;
    // biome-ignore lint/complexity/useMathMinMax: Math.max rejects a bigint.
    return { backlog, partition, start: start > retried ? start : retried, stop, incomplete };
  });
}

/** Yields the dead letters that exist now, and none that are written later. */
async function* portions(queue: Queue, { source, limit }: Scope, signal?: AbortSignal) {
  let left = limit;
  const unsent = await unsentOffsets(queue, signal);
  for (const { backlog, partition, start, stop } of unsent) {
    const selection = new Selection(queue.groupId, backlog, partition, source);
    for (let offset = start; offset < stop;) {
      const request = {
        topic: backlog.topic,
        partitions: [partition],
        start: { kind: { case: "offset" as const, value: offset } },
        stop: { kind: { case: "offset" as const, value: stop } },
        maxRecords: BigInt(PORTION_RECORDS_MAX),
      };
      const read: Letter[] = [];
      for await (const response of broker.subscribe(request, { signal }))
        read.push(...response.records.map((record) => letterOf(backlog.topic, record)));
      const last = read[PORTION_RECORDS_MAX - 1];
      offset = last ? last.offset + 1n : stop;
      for (const portion of selection.portions(read, offset)) {
        if (portion.letters.length >= left) {
          yield before(portion, left);
          return;
        }
        left -= portion.letters.length;
        yield portion;
      }
    }
  }
  const cause = unsent.find(({ incomplete }) => incomplete)?.incomplete;
  if (cause) throw new Error(`the list of dead letters is incomplete: ${cause}`);
}

/** Returns the first dead letters in a scope, and the number of all. */
export async function previewRetry(scope: Scope, shownMax: number, signal: AbortSignal) {
  const queue = await describe(scope.groupId, signal);
  // The queue counts its dead letters, but not those of one topic.
  const limit = scope.source ? scope.limit : Math.min(scope.limit, shownMax + 1);
  const first: Letter[] = [];
  let total = 0;
  for await (const { letters } of portions(queue, { ...scope, limit }, signal)) {
    first.push(...letters.slice(0, shownMax - first.length));
    total += letters.length;
  }
  if (!scope.source && total > shownMax)
    total = Math.max(total, Math.min(scope.limit, figuresOf(queue).deadLetters));
  return { first, total };
}

async function mark(groupId: string, { topic, partition, letters, nextOffset, source }: Portion) {
  const progress = source ? { sourceTopic: source, sourceNextOffset: nextOffset } : { nextOffset };
  const count = BigInt(letters.length);
  await queues.configureQueue({ groupId, retried: [{ topic, partition, count, ...progress }] });
}

interface Run {
  /** Sends nothing, and only stops counting the dead letters as waiting. */
  discards: boolean;
  onProgress: (count: number) => void;
  /** Stops the run before its next letter. The progress is still stored. */
  stopped: AbortSignal;
}

/** Returns the number of dead letters that were sent or discarded. Throws at the first that cannot
 * be sent, after it has stored the progress up to that letter. */
export async function retry(scope: Scope, { discards, onProgress, stopped }: Run): Promise<number> {
  const queue = await describe(scope.groupId);
  const { topics } = figuresOf(queue);
  let total = 0;
  for await (const portion of portions(queue, scope)) {
    if (stopped.aborted) break;
    let done = discards ? portion.letters.length : 0;
    // This changes nothing, but fails before any letter is sent if the user may not store progress.
    if (!discards) await mark(queue.groupId, { ...portion, letters: [], nextOffset: 0n });
    try {
      for (const letter of portion.letters.slice(done)) {
        if (stopped.aborted) break;
        await send(letter, topics, total + done);
        done += 1;
        onProgress(total + done);
      }
    } finally {
      await mark(queue.groupId, before(portion, done));
    }
    total += done;
    onProgress(total);
  }
  return total;
}

async function send(letter: Letter, queueTopics: string[], sentCount: number): Promise<void> {
  const { topic, partition, offset, source } = letter;
  try {
    // A writer of the dead-letter topic must not direct this user's writes to another topic.
    if (!queueTopics.includes(source))
      throw new Error(`the queue does not read its topic ${source}`);
    await records.resendRecord({ topic, partition, offset, toTopic: source });
  } catch (error) {
    const { message, indeterminate } = failureOf(error);
    throw new Error(
      `Sent ${counted(sentCount, "dead letter")}, and stopped at ${placeText(letter)}. ${message} ` +
        `${indeterminate ? "Its copy may have been stored. " : ""}Fix this and try again, or discard 1 dead letter to skip it.`,
    );
  }
}
