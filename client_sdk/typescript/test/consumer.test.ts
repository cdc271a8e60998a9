/** The consumer's rules, in situations that real nodes rarely show. */

import assert from "node:assert/strict";
import { test } from "node:test";
import { type Consumer, MillstreamError } from "@millstream/client";
import { eventually, FakeBroker, refusal, topic } from "./fake_broker.js";

const groupId = "readers";
const first = { topic, partition: 0 };

async function polled(consumer: Consumer): Promise<string> {
  return (await consumer.poll()).map((record) => record.value).join("");
}

test("skips nothing after a break or an abort", async (t) => {
  const consumer = (await FakeBroker.start(t)).consumer();
  for await (const record of consumer) {
    assert.match(JSON.stringify(record), /"offset":"0".*"key":null,"value":"YQ=="/);
    break;
  }
  await assert.rejects(consumer.poll({ signal: AbortSignal.abort() }), { reason: "ABORTED" });
  assert.equal(await polled(consumer), "bc");
});

test("does not commit the record that a loop ended at", async (t) => {
  const fake = await FakeBroker.start(t);
  const consumer = fake.consumer({ groupId });
  for await (const record of consumer) if (record.offset === 1n) break;
  await consumer.close();
  assert.equal(fake.committed, 1n);
});

test("calls the hook, then commits, then releases", async (t) => {
  const fake = await FakeBroker.start(t);
  const consumer = fake.consumer({ groupId, onRevoke: () => fake.events.push("hook") });
  await consumer.poll();
  fake.events.length = 0;
  fake.assign([]);
  const waiting = consumer.poll();
  await eventually(() => fake.events.includes("owns nothing"));
  assert.deepEqual(fake.events.filter((one) => one !== "owns").slice(0, 3), [
    "hook",
    "commit 3",
    "owns nothing",
  ]);
  await consumer.close();
  assert.deepEqual(await waiting, []);
});

test("does not commit after a hook that failed", async (t) => {
  const fake = await FakeBroker.start(t);
  const consumer = fake.consumer({ groupId, onRevoke: () => Promise.reject(new Error("full")) });
  await consumer.poll();
  fake.assign([]);
  await assert.rejects(consumer.poll(), { reason: "HOOK_FAILED" });
  assert.equal(fake.committed, undefined);
});

test("can seek and commit in hooks", async (t) => {
  const fake = await FakeBroker.start(t);
  const consumer: Consumer = fake.consumer({
    groupId,
    enableAutoCommit: false,
    onAssign: () => consumer.seek(first, 2n),
    onRevoke: () => consumer.commit(),
  });
  assert.equal(await polled(consumer), "c");
  await consumer.close();
  assert.equal(fake.committed, 2n);
});

test("loses its partitions by its own clock", async (t) => {
  const fake = await FakeBroker.start(t);
  const onLost = t.mock.fn();
  const consumer = fake.consumer({ groupId, sessionTimeoutMs: 1000, onLost });
  await consumer.poll();
  fake.silent = true;
  await assert.rejects(consumer.commit(), { reason: "UNKNOWN_MEMBER" });
  assert.deepEqual(consumer.assignment(), []);
  fake.silent = false;
  assert.equal(await polled(consumer), "abc");
  assert.deepEqual(onLost.mock.calls[0]?.arguments, [[first]]);
});

test("leaves its group while it does not poll", async (t) => {
  const fake = await FakeBroker.start(t);
  const consumer = fake.consumer({ groupId, maxPollIntervalMs: 1000 });
  await consumer.poll();
  await eventually(() => fake.events.includes("leave"));
  assert.match(fake.warnings.join(), /max\.poll\.interval\.ms/);
  assert.equal(await polled(consumer), "abc");
});

test("commits the processed records of a loop that hangs while its partition is revoked", async (t) => {
  const fake = await FakeBroker.start(t);
  const loop = fake.consumer({ groupId, autoCommitIntervalMs: 200 }).records();
  for (const _ of fake.values) await loop.next();
  fake.assign([]);
  await eventually(() => fake.committed === 2n);
});

test("commits the processed records of a loop that hangs, and then leaves", async (t) => {
  const fake = await FakeBroker.start(t);
  const loop = fake.consumer({ groupId, maxPollIntervalMs: 1000 }).records();
  for (const _ of fake.values) await loop.next();
  await eventually(() => fake.events.includes("leave"));
  assert.equal(fake.committed, 2n);
});

test("rewinds only in a commit that was requested after a seek", async (t) => {
  const fake = await FakeBroker.start(t);
  const consumer = fake.consumer({ groupId });
  const sent: string[] = [];
  fake.onSession = (request) => {
    if (request.case !== "commit") return;
    sent.push(...request.value.offsets.map(({ offset, rewind }) => `${offset} ${rewind}`));
  };
  await consumer.poll();
  await Promise.all([consumer.commit(), consumer.seek(first, 1n), consumer.commit()]);
  assert.deepEqual(sent, ["3 false", "1 true"]);
});

test("commits a seek in onAssign to before the committed offset", async (t) => {
  const fake = await FakeBroker.start(t);
  fake.committed = 3n;
  const consumer: Consumer = fake.consumer({ groupId, onAssign: () => consumer.seek(first, 1n) });
  assert.equal(await polled(consumer), "bc");
  await consumer.close();
  assert.equal(fake.committed, 1n);
});

test("never commits a position from before a restore", async (t) => {
  const fake = await FakeBroker.start(t);
  const consumer = fake.consumer({ groupId });
  await consumer.poll();
  fake.silent = true;
  const commit = assert.rejects(consumer.commit(), { reason: "UNKNOWN_MEMBER" });
  fake.history = 2;
  fake.values = [..."xy"];
  fake.endSession();
  await commit;
  assert.match(fake.warnings.join(), /partitions were lost: the cluster was restored/);
  fake.silent = false;
  assert.equal(await polled(consumer), "xy");
  assert.equal(fake.committed, undefined);
});

test("notices a restore although the broker was still starting at the first check", async (t) => {
  const fake = await FakeBroker.start(t);
  const consumer = fake.consumer({ autoOffsetReset: "none" });
  await consumer.seek(first, 0n);
  assert.equal(await polled(consumer), "abc");
  fake.history = 2;
  fake.values = [..."vwxyz"];
  fake.onWatch = () => {
    fake.onWatch = () => {};
    throw refusal("UNAVAILABLE", "AFTER_REFRESH");
  };
  await consumer.seek(first, 3n);
  await assert.rejects(consumer.poll(), /restored from a backup/);
});

test("notices a topic that is made again just as its stream begins", async (t) => {
  const fake = await FakeBroker.start(t);
  fake.onSubscribe = () => {
    fake.topicId = new Uint8Array(16).fill(1);
    fake.values = [..."vwxyz"];
  };
  assert.equal(await polled(fake.consumer({ autoOffsetReset: "latest" })), "vwxyz");
});

test("reads more partitions than a connection has streams, and looks them up together", async (t) => {
  const fake = await FakeBroker.start(t);
  fake.partitions = 1_100;
  fake.values = ["a"];
  const partitions = new Set<number>();
  for await (const { partition } of fake.consumer()) {
    if (partitions.add(partition).size === fake.partitions) break;
  }
  assert.deepEqual(fake.offsetQueries.slice(0, 2).sort(), [100, 1_000]);
});

test("tells of a reset of its position", async (t) => {
  const fake = await FakeBroker.start(t);
  const consumer = fake.consumer();
  await consumer.seek(first, 9n);
  assert.equal(await polled(consumer), "abc");
  assert.match(fake.warnings.join(), /reset to offset 0/);
});

test("throws until a seek if it may not reset", async (t) => {
  const consumer = (await FakeBroker.start(t)).consumer({ autoOffsetReset: "none" });
  await assert.rejects(consumer.poll(), { reason: "NO_COMMITTED_OFFSET" });
  await consumer.seek(first, 9n);
  await assert.rejects(consumer.poll(), { reason: "OFFSET_OUT_OF_RANGE" });
  assert.equal(await consumer.seek(first, "earliest"), 0n);
  assert.equal(await polled(consumer), "abc");
});

function denial(resourceType: string, resource: string) {
  const metadata = { principal: "User:u", operation: "READ", resource };
  return refusal("PERMISSION_DENIED", "NEVER", { ...metadata, resource_type: resourceType });
}

test("reports a denied session with its fields, and joins again with its partitions", async (t) => {
  const fake = await FakeBroker.start(t);
  const consumer = fake.consumer({ groupId, sessionTimeoutMs: 600_000 });
  await consumer.poll();
  fake.onSession = ({ case: kind }) => {
    if (kind === "commit") throw denial("group", groupId);
  };
  const fields = {
    principal: "User:u",
    operation: "READ",
    resourceType: "group",
    resource: groupId,
  };
  await assert.rejects(consumer.commit(), fields);
  fake.onSession = () => {};
  await assert.rejects(consumer.poll(), fields);
  assert.deepEqual(consumer.assignment(), [first]);
  await consumer.commit();
  assert.equal(fake.committed, 3n);
});

test("joins without a forbidden topic, and does not commit its offsets", async (t) => {
  const fake = await FakeBroker.start(t);
  const consumer = fake.consumer({ groupId, topics: [topic, "other"], sessionTimeoutMs: 600_000 });
  await consumer.poll();
  let joined: string[] | undefined;
  fake.onSession = (request) => {
    if (request.case !== "join") return;
    if (request.value.topics.includes(topic)) throw denial("topic", topic);
    joined = request.value.topics;
  };
  fake.endSession();
  await eventually(() => joined);
  assert.deepEqual(joined, ["other"]);
  await assert.rejects(consumer.commit(), { resource: topic });
  assert.equal(fake.committed, undefined);
});

test("reports one error for the partitions of a forbidden topic", async () => {
  const { Denials } = await import(new URL("../../dist/consumer/denials.js", import.meta.url).href);
  const denials = new Denials({ notify() {} });
  for (const message of "aab") denials.report(new MillstreamError("PERMISSION_DENIED", message));
  for (const message of "ab") assert.throws(() => denials.throwNext(), { message });
  denials.throwNext();
});

for (const options of [{}, { groupId }]) {
  test(`resumes after its token callback has failed, with ${JSON.stringify(options)}`, async (t) => {
    let outage = true;
    const tokenCallback = () => (outage ? Promise.reject(new Error("outage")) : "token");
    const consumer = (await FakeBroker.start(t)).consumer({ ...options, tokenCallback });
    await assert.rejects(consumer.poll(), { reason: "UNAUTHENTICATED" });
    outage = false;
    assert.equal(await polled(consumer), "abc");
  });
}
