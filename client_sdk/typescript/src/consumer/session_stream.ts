/** One `Session` call: sends requests, and matches answers to them. */

import type { MessageInitShape } from "@bufbuild/protobuf";
import { ANY_BROKER, type Brokers } from "../client/brokers.js";
import { asError, MillstreamError } from "../client/error.js";
import { Condition, throwIfAborted } from "../client/waiting.js";
import type {
  SessionRequestSchema,
  SessionResponse,
} from "../gen/millstream/v1/group_coordinator_service_pb.js";

type Request = MessageInitShape<typeof SessionRequestSchema>;
export type Answer = SessionResponse["kind"];

export class SessionStream {
  readonly #end = new AbortController();
  readonly #changed = new Condition();
  readonly #outbox: Request[] = [];
  readonly #unanswered = new Map<bigint, (answer: Answer) => void>();
  #correlationId = 0n;

  get ended(): boolean {
    return this.#end.signal.aborted;
  }

  /** Runs the call, and returns why it ended. `onMessage` sees every message first. */
  async run(brokers: Brokers, onMessage: (message: Answer) => void): Promise<MillstreamError> {
    const { signal } = this.#end;
    try {
      return await brokers.stream(ANY_BROKER, signal, async ({ groups }, options) => {
        for await (const { correlationId, kind } of groups.session(this.#requests(), options)) {
          throwIfAborted(signal);
          onMessage(kind);
          throwIfAborted(signal);
          this.#unanswered.get(correlationId)?.(kind);
          this.#unanswered.delete(correlationId);
        }
        throw new MillstreamError("UNAVAILABLE", "the coordinator closed the stream", {
          retriable: true,
        });
      });
    } catch (caught) {
      const error = asError(caught);
      this.end(error.message);
      return error;
    }
  }

  /** `onAnswer` runs before the next message is looked at, which a promise would not ensure. */
  send(kind: Request["kind"], onAnswer: (answer: Answer) => void): void {
    const correlationId = ++this.#correlationId;
    this.#unanswered.set(correlationId, onAnswer);
    this.#outbox.push({ correlationId, kind });
    this.#changed.notify();
  }

  /** Waits for the answer. An abort ends the stream, so that nothing stays under way on it. */
  async ask(kind: Request["kind"], signal: AbortSignal): Promise<Answer> {
    let answer: Answer | undefined;
    this.send(kind, (given) => {
      answer = given;
      this.#changed.notify();
    });
    try {
      return await this.#changed.until(() => {
        if (!answer) throwIfAborted(this.#end.signal);
        return answer;
      }, signal);
    } catch (caught) {
      this.end("the coordinator did not respond in time");
      throw caught;
    }
  }

  end(why: string): void {
    this.#end.abort(
      new MillstreamError("UNAVAILABLE", why, { retriable: true, indeterminate: true }),
    );
    this.#changed.notify();
  }

  async *#requests(): AsyncGenerator<Request> {
    while (!this.ended) {
      const request = this.#outbox.shift();
      if (request) yield request;
      else await this.#changed.wait(undefined);
    }
  }
}
