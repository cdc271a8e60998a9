/**
 * Selects the waiting dead letters among the records of a dead-letter topic. The command line and
 * the console share a queue's progress, so this follows the Python SDK's module of the same name.
 */

import type { SubscribedRecord } from "@millstream/v1/broker_service_pb";
import type { DeadLetterBacklog } from "@millstream/v1/queue_service_pb";
import type { RecordAddress } from "../logs/model/line";

export interface Letter extends RecordAddress {
  groupId: string;
  /** The topic of the original record. */
  source: string;
  error: string;
}

/** Once its letters are sent, the partition can be marked as retried up to `nextOffset`. */
export interface Portion {
  topic: string;
  partition: number;
  letters: Letter[];
  nextOffset: bigint;
  /** Set if the mark must apply only to the dead letters of this topic. */
  source?: string;
}

export function letterOf(topic: string, { partition, offset, headers }: SubscribedRecord): Letter {
  const text = (name: string) =>
    new TextDecoder().decode(headers.findLast((header) => header.name === name)?.value);
  return {
    topic,
    partition,
    offset,
    groupId: text("millstream-group"),
    source: text("millstream-topic"),
    error: text("millstream-error"),
  };
}

/** Returns the portion that ends before one of its letters. */
export function before(portion: Portion, index: number): Portion {
  const nextOffset = portion.letters[index]?.offset ?? portion.nextOffset;
  return { ...portion, letters: portion.letters.slice(0, index), nextOffset };
}

/** Divides one partition into portions. The progress of the whole queue stops at the first waiting
 * dead letter that is not selected, and later portions advance only their source. */
export class Selection {
  #hasSkipped = false;

  /** An empty `source` selects the dead letters of all topics. */
  constructor(
    readonly groupId: string,
    readonly backlog: DeadLetterBacklog,
    readonly partition: number,
    readonly source: string,
  ) {}

  /** Takes the partition's next records, with the offset that follows them. */
  *portions(records: readonly Letter[], nextOffset: bigint): Generator<Portion> {
    const place = { topic: this.backlog.topic, partition: this.partition };
    let letters: Letter[] = [];
    for (const letter of records.filter((one) => this.#isWaiting(one))) {
      if (!this.source || letter.source === this.source) {
        letters.push(letter);
      } else if (!this.#hasSkipped) {
        yield { ...place, letters, nextOffset: letter.offset };
        letters = [];
        this.#hasSkipped = true;
      }
    }
    if (!this.#hasSkipped) yield { ...place, letters, nextOffset };
    else if (letters.length) yield { ...place, letters, nextOffset, source: this.source };
  }

  #isWaiting({ groupId, source, offset }: Letter): boolean {
    const ahead = this.backlog.sources.find(({ topic }) => topic === source);
    return groupId === this.groupId && offset >= (ahead?.nextOffsets[this.partition] ?? 0n);
  }
}
