/** The failures of records whose promises the program has not handled. */

import { MillstreamError } from "../client/error.js";

const ERRORS_MAX = 100;

interface Entry {
  readonly error: MillstreamError;
  records: number;
}

export class UnreportedFailures {
  // Oldest first. The records of a batch share an entry, as do all records beyond the limit.
  #entries: Entry[] = [];

  constructor(private readonly onChange: () => void) {}

  get empty(): boolean {
    return !this.#entries.length;
  }

  /** The first failure, with the number of all failed records in its message. */
  get summary(): MillstreamError | undefined {
    const first = this.#entries[0]?.error;
    if (!first) return undefined;
    const records = this.#entries.reduce((sum, one) => sum + one.records, 0);
    const what = records === 1 ? "1 record failed" : `${records} records failed, the first with`;
    return new MillstreamError(first.reason, `${what}: ${first.message}`, {
      ...first,
      cause: first,
    });
  }

  /** Returns a function to call if the program handles the record's promise later. */
  add(error: MillstreamError): () => void {
    const last = this.#entries.at(-1);
    const shared = last && (last.error === error || this.#entries.length >= ERRORS_MAX);
    const entry = shared ? last : { error, records: 0 };
    if (!shared) this.#entries.push(entry);
    entry.records++;
    this.onChange();
    return () => {
      if (--entry.records) return;
      this.#entries = this.#entries.filter((one) => one !== entry);
      this.onChange();
    };
  }

  /** Throws the summary, if any record has failed, and forgets the failures. */
  report(): void {
    const { summary } = this;
    this.#entries = [];
    this.onChange();
    if (summary) throw summary;
  }
}
