/** The records of one partition that were read ahead. */

import type { SubscribedRecord } from "../gen/millstream/v1/broker_service_pb.js";

// Empty records take memory too.
const OVERHEAD_BYTES = 128;

export class RecordBuffer {
  /** A message counts until its last record is taken: its records share their memory. */
  bytes = 0;
  readonly #messages: { records: SubscribedRecord[]; bytes: number }[] = [];

  add(records: SubscribedRecord[]): void {
    let bytes = 0;
    for (const { keyForm, valueForm, headers } of records) {
      bytes += OVERHEAD_BYTES + (keyForm.value?.length ?? 0) + (valueForm.value?.length ?? 0);
      for (const { name, value } of headers) bytes += name.length + (value?.length ?? 0);
    }
    this.#messages.push({ records, bytes });
    this.bytes += bytes;
  }

  take(max: number): SubscribedRecord[] {
    const taken: SubscribedRecord[] = [];
    for (let first = this.#messages[0]; first && taken.length < max; first = this.#messages[0]) {
      taken.push(...first.records.splice(0, max - taken.length));
      if (first.records.length) break;
      this.#messages.shift();
      this.bytes -= first.bytes;
    }
    return taken;
  }
}
