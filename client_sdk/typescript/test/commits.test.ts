/** Where a group starts, and what it commits. */

import assert from "node:assert/strict";
import { Readable, Writable } from "node:stream";
import { pipeline } from "node:stream/promises";
import { test } from "node:test";
import { setImmediate } from "node:timers/promises";
import type { Consumer } from "@millstream/client";
import { ErrorReason } from "@millstream/client/v1/errors_pb";
import { eventually, FakeBroker, topic } from "./fake_broker.js";

const groupId = "readers";
const manual = { groupId, enableAutoCommit: false };
const first = { topic, partition: 0 };

test("starts at the log start in a group, and at the log end without one", async (t) => {
  const fake = await FakeBroker.start(t);
  const starts: bigint[] = [];
  fake.onSubscribe = (offset) => starts.push(offset);
  fake.consumer({ groupId, autoOffsetReset: undefined });
  fake.consumer({ autoOffsetReset: undefined });
  await eventually(() => starts.length === 2);
  assert.deepEqual(starts.sort(), [0n, 3n]);
});

test("reads from latest only once that position is committed", async (t) => {
  const fake = await FakeBroker.start(t);
  fake.commitError = ErrorReason.INVALID_COMMIT_OFFSET;
  const consumer = fake.consumer({ ...manual, autoOffsetReset: "latest" });
  const polled = consumer.poll().then((records) => [fake.committed, records[0]?.offset]);
  await eventually(() => fake.events.includes("rejected"));
  fake.values.push("d");
  await eventually(() => fake.events.filter((one) => one === "rejected").length > 2);
  fake.commitError = undefined;
  assert.deepEqual(await polled, [3n, 3n]);
});

test("continues at the log start with latest if its position was deleted", async (t) => {
  const fake = await FakeBroker.start(t);
  fake.committed = 0n;
  fake.logStart = 2n;
  const [record] = await fake.consumer({ groupId, autoOffsetReset: "latest" }).poll();
  assert.equal(record?.offset, 2n);
  assert.equal(fake.warnings.length, 1);
  assert.match(fake.warnings.join(), /events-0: offsets 0 to 1 were deleted.*offset 2/);
});

test("commits no record in progress from onRevoke, and warns of those once", async (t) => {
  const fake = await FakeBroker.start(t);
  const onRevoke = () => setImmediate().then(() => consumer.commit());
  const consumer: Consumer = fake.consumer({ ...manual, maxPollRecords: 2, onRevoke });
  await consumer.poll();
  await consumer.poll();
  await consumer.close();
  await consumer.close();
  assert.equal(fake.committed, 2n);
  assert.equal(fake.warnings.length, 1);
  assert.match(fake.warnings.join(), /1 delivered record .*commit\(\)/);
});

test("commits all delivered records from a loop that onRevoke waits for", async (t) => {
  const fake = await FakeBroker.start(t);
  const [called, finished] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()];
  const onRevoke = () => {
    called.resolve();
    return finished.promise;
  };
  const consumer = fake.consumer({ ...manual, onRevoke });
  await consumer.poll();
  const closed = consumer.close();
  await called.promise;
  await consumer.commit();
  finished.resolve();
  await closed;
  assert.deepEqual([fake.committed, fake.warnings], [3n, []]);
});

test("fails a hook that closes its consumer, which would wait forever", async (t) => {
  const fake = await FakeBroker.start(t);
  const consumer: Consumer = fake.consumer({ groupId, onAssign: () => consumer.close() });
  await assert.rejects(consumer.poll(), { reason: "HOOK_FAILED", message: /cannot close/ });
});

test("commits up to the highest named record, and never moves back", async (t) => {
  const fake = await FakeBroker.start(t);
  const consumer = fake.consumer(manual);
  const records = await consumer.poll();
  await consumer.commit({ records: records.slice(0, 2).reverse() });
  await consumer.commit({ records: records.slice(0, 1) });
  await consumer.close();
  assert.equal(fake.committed, 2n);
});

test("skips named records from before a revocation, although the partition is back", async (t) => {
  const fake = await FakeBroker.start(t);
  const consumer = fake.consumer(manual);
  const records = await consumer.poll();
  fake.assign([]);
  const again = consumer.poll();
  await eventually(() => !consumer.assignment().length);
  await consumer.commit({ records });
  fake.assign([0]);
  await again;
  await consumer.commit({ records });
  assert.equal(fake.committed, undefined);
});

test("skips named records from before a seek, or a reset by an operator", async (t) => {
  const fake = await FakeBroker.start(t);
  const consumer = fake.consumer(manual);
  const records = await consumer.poll();
  await consumer.seek(first, 0n);
  await consumer.commit({ records });
  fake.commitError = ErrorReason.INVALID_COMMIT_OFFSET;
  await consumer.commit({ records: await consumer.poll() });
  assert.equal(fake.committed, undefined);
});

test("rejects named records that are copies, or with automatic commits", async (t) => {
  const fake = await FakeBroker.start(t);
  const consumer = fake.consumer(manual);
  const records = structuredClone(await consumer.poll());
  await assert.rejects(consumer.commit({ records }), /not copies/);
  await assert.rejects(fake.consumer({ groupId }).commit({ records }), /enableAutoCommit: false/);
});

test("lets a pipeline fail while its source waits for records", async (t) => {
  const fake = await FakeBroker.start(t);
  fake.values = ["a"];
  const consumer = fake.consumer();
  const sink = new Writable({
    objectMode: true,
    write: (_record, _encoding, done) => void setImmediate().then(() => done(new Error("full"))),
  });
  await assert.rejects(pipeline(Readable.from(consumer), sink), /full/);
  assert.deepEqual(await consumer.poll({ timeoutMs: 0 }), []);
});
