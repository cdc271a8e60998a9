/** `flush` and `close` report the failures of sends whose promises the program has ignored. */

import assert from "node:assert/strict";
import { type TestContext, test } from "node:test";
import { eventually, FakeBroker, refusal, topic } from "./fake_broker.js";

const record = { topic, value: "v" };
const invalid = { topic, value: "v", partition: -1 };

async function failing(t: TestContext) {
  const fake = await FakeBroker.start(t);
  fake.onPublish = () => {
    throw refusal("INTERNAL_TOPIC");
  };
  return { fake, producer: fake.producer() };
}

test("one flush reports the first ignored failure, and counts all of them", async (t) => {
  const { producer } = await failing(t);
  for (let count = 0; count < 500; count++) producer.send(invalid);
  producer.send(record);
  await assert.rejects(producer.flush(), {
    reason: "INVALID_REQUEST",
    message: /^501 records failed, the first with: partition must be/,
  });
  await producer.close();
});

test("a flush omits failures whose promises are handled, even late", async (t) => {
  const { producer } = await failing(t);
  const early = producer.send(invalid);
  await assert.rejects(producer.send(record));
  await assert.rejects(early);
  producer.send(record).catch(() => {});
  await producer.flush();
  const [, flushed] = await Promise.allSettled([producer.send(invalid), producer.flush()]);
  assert.equal(flushed.status, "fulfilled");
});

test("a flush reports the second failure once the first is handled", async (t) => {
  const { producer } = await failing(t);
  const first = producer.send(invalid);
  producer.send(record);
  await assert.rejects(first);
  await assert.rejects(producer.flush(), { reason: "INTERNAL_TOPIC", message: /^1 record failed/ });
});

test("the end of await using closes the producer, and then reports an ignored failure", async (t) => {
  const { producer } = await failing(t);
  const block = async () => {
    await using own = producer;
    own.send(record);
  };
  await assert.rejects(block, { reason: "INTERNAL_TOPIC" });
  await assert.rejects(producer.send(record), { reason: "CLOSED" });
  await producer.close();
});

test("an aborted close reports the ignored sends that it fails", async (t) => {
  const { producer } = await failing(t);
  producer.send(record);
  const closed = producer.close({ signal: AbortSignal.abort() });
  await assert.rejects(closed, { reason: "CLOSED", message: /^1 record failed/ });
});

test("a producer that is never flushed logs an ignored failure", async (t) => {
  const { fake, producer } = await failing(t);
  producer.send(record);
  await eventually(() => fake.warnings.length);
  assert.match(fake.warnings.join(), /1 record failed.*INTERNAL_TOPIC.*flush\(\)/);
  await assert.rejects(producer.flush());
});
