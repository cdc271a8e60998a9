/** The producer's rules, in situations that real nodes rarely show. */

import assert from "node:assert/strict";
import { test } from "node:test";
import { Code, ConnectError } from "@connectrpc/connect";
import { eventually, FakeBroker, refusal, topic } from "./fake_broker.js";

const record = { topic, value: "v" };
const broken = new ConnectError("broken", Code.Unavailable);
const never = () => new Promise(() => {});

function failWith(fake: FakeBroker, ...errors: Error[]): void {
  fake.onPublish = () => {
    if (errors.length) throw errors.shift();
  };
}

function numbers(fake: FakeBroker): string[] {
  return fake.published.map((one) => `${one.producerId}/${one.producerEpoch}/${one.baseSequence}`);
}

test("has results with a JSON form", async (t) => {
  const result = await (await FakeBroker.start(t)).producer().send(record);
  assert.equal(JSON.parse(JSON.stringify(result)).offset, "1152921504606846976");
});

test("repeats a batch with its numbers, and warns once", async (t) => {
  const fake = await FakeBroker.start(t);
  const producer = fake.producer();
  failWith(fake, broken, broken, refusal("DUPLICATE_SEQUENCE"));
  assert.equal((await producer.send(record)).offset, null);
  await producer.send(record);
  assert.deepEqual(numbers(fake), ["1/0/0", "1/0/0", "1/0/0", "1/0/1"]);
  assert.equal(fake.warnings.length, 1);
});

test("never sends a batch that may be stored under another epoch", async (t) => {
  const fake = await FakeBroker.start(t);
  const producer = fake.producer();
  failWith(fake, broken, refusal("UNKNOWN_PRODUCER"));
  await assert.rejects(producer.send(record), { indeterminate: true });
  await producer.send(record);
  assert.deepEqual(numbers(fake), ["1/0/0", "1/0/0", "1/1/0"]);
});

test("sends a batch in doubt under a new id if a restored log rejects it", async (t) => {
  const fake = await FakeBroker.start(t);
  const errors = [broken, refusal("OUT_OF_ORDER_SEQUENCE")];
  fake.onPublish = () => {
    fake.history = 2;
    if (errors.length) throw errors.shift();
  };
  await fake.producer().send(record);
  assert.deepEqual(numbers(fake), ["1/0/0", "1/0/0", "2/0/0"]);
  assert.match(fake.warnings.join(), /restored from a backup/);
});

test("takes a new id after the last epoch", async (t) => {
  const fake = await FakeBroker.start(t);
  fake.firstEpoch = 32_767;
  failWith(fake, refusal("OUT_OF_ORDER_SEQUENCE"));
  await fake.producer().send(record);
  assert.deepEqual(numbers(fake), ["1/32767/0", "2/32767/0"]);
});

for (const reason of ["RECORD_TOO_LARGE", "INVALID_REQUEST"]) {
  test(`fails only the record that causes ${reason}`, async (t) => {
    const fake = await FakeBroker.start(t);
    const producer = fake.producer();
    fake.onPublish = ({ records }) => {
      if (records.some((one) => one.valueForm.value?.length !== 1)) throw refusal(reason);
    };
    const sends = await Promise.allSettled(
      ["a", "bad", "b"].map((value) => producer.send({ topic, value })),
    );
    assert.deepEqual(
      sends.map((one) => one.status),
      ["fulfilled", "rejected", "fulfilled"],
    );
  });
}

test("sends what a buffer held when it was passed", async (t) => {
  const fake = await FakeBroker.start(t);
  const bytes = Buffer.from("old");
  const sent = fake.producer().send({ topic, key: bytes, value: bytes, headers: { name: bytes } });
  bytes.write("new");
  await sent;
  const [stored] = fake.published.flatMap((one) => one.records);
  const parts = [stored?.keyForm.value, stored?.valueForm.value, stored?.headers[0]?.value];
  assert.equal(parts.map((one) => Buffer.from(one ?? "")).join(), "old,old,old");
});

test("gives up at the delivery time-out", async (t) => {
  const fake = await FakeBroker.start(t);
  fake.onPublish = never;
  await assert.rejects(fake.producer({ deliveryTimeoutMs: 200 }).send(record), {
    reason: "TIMED_OUT",
  });
});

test("refuses records beyond its memory until it is ready", async (t) => {
  const producer = (await FakeBroker.start(t)).producer({ bufferMemory: 16_384 });
  const large = producer.send({ topic, value: Buffer.alloc(16_384) });
  await assert.rejects(producer.send(record), { reason: "BUFFER_FULL", retriable: true });
  await producer.ready();
  await Promise.all([large, producer.send(record)]);
});

test("takes an aborted record back if it was not sent", async (t) => {
  const fake = await FakeBroker.start(t);
  const producer = fake.producer();
  const stop = new AbortController();
  const send = () => producer.send(record, { signal: stop.signal });
  fake.onPublish = () => eventually(() => stop.signal.aborted);
  const sent = assert.rejects(send(), { reason: "ABORTED", indeterminate: true });
  await eventually(() => fake.published.length);
  const queued = assert.rejects(send(), { reason: "ABORTED", indeterminate: false });
  stop.abort();
  await Promise.all([sent, queued, producer.flush()]);
  assert.equal(fake.published.length, 1);
});

test("fails open sends when its close is aborted", async (t) => {
  const fake = await FakeBroker.start(t);
  const producer = fake.producer();
  fake.onPublish = never;
  const sent = assert.rejects(producer.send(record), { reason: "CLOSED", indeterminate: true });
  await eventually(() => fake.published.length);
  await assert.rejects(producer.close({ signal: AbortSignal.abort() }), { reason: "ABORTED" });
  await sent;
});
