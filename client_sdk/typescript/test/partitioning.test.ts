/** The partitions that the producer chooses. */

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { type TestContext, test } from "node:test";
import { crc32 } from "node:zlib";
import { KeyPartitioner } from "@millstream/client/v1/metadata_service_pb";
import { eventually, FakeBroker, refusal, topic } from "./fake_broker.js";

const record = { topic, value: "v" };

interface Vector {
  key: string;
  partitions: number;
  crc32_partition: number | null;
  murmur2_partition: number;
}
const vectorsFile = new URL("../../../vectors.json", import.meta.url);
const vectors: Vector[] = JSON.parse(readFileSync(vectorsFile, "utf8")).keys;

for (const [ofTopic, partitioner, column] of [
  [KeyPartitioner.UNSPECIFIED, undefined, "crc32_partition"],
  [KeyPartitioner.CRC32, undefined, "crc32_partition"],
  [KeyPartitioner.MURMUR2, undefined, "murmur2_partition"],
  [KeyPartitioner.CRC32, "murmur2_random", "murmur2_partition"],
  [KeyPartitioner.MURMUR2, "consistent_random", "crc32_partition"],
] as const) {
  test(`places the test vectors in a ${KeyPartitioner[ofTopic]} topic with the partitioner ${partitioner}`, async (t) => {
    const fake = await FakeBroker.start(t);
    fake.keyPartitioner = ofTopic;
    for (const [partitions, group] of Map.groupBy(vectors, (one) => one.partitions)) {
      fake.partitions = partitions;
      const producer = fake.producer({ partitioner });
      for (const vector of group.filter((one) => one[column] !== null)) {
        const result = await producer.send({ ...record, key: Buffer.from(vector.key, "base64") });
        assert.equal(result.partition, vector[column]);
      }
    }
  });
}

test("places no key by a rule that it does not know", async (t) => {
  const fake = await FakeBroker.start(t);
  fake.keyPartitioner = 99;
  await assert.rejects(fake.producer().send({ ...record, key: "k" }), { reason: "UNSUPPORTED" });
});

test("spreads awaited keyless records evenly over the partitions that have a leader", async (t) => {
  const fake = await FakeBroker.start(t);
  fake.partitions = 4;
  fake.leaderless = [2];
  const producer = fake.producer();
  for (let count = 0; count < 6; count++) await producer.send(record);
  assert.deepEqual(fake.published.map((one) => one.partition).sort(), [0, 0, 1, 1, 3, 3]);
});

test("spreads a burst of keyless records in batches of 16 KiB", async (t) => {
  const fake = await FakeBroker.start(t);
  fake.partitions = 3;
  const producer = fake.producer();
  for (let count = 0; count < 48; count++) producer.send({ topic, value: Buffer.alloc(1024) });
  await producer.flush();
  const batches = fake.published.map((one) => `${one.partition}: ${one.records.length}`);
  assert.deepEqual(batches.sort(), ["0: 16", "1: 16", "2: 16"]);
});

/** Returns a producer that sent its last record to a topic of two partitions six seconds ago. */
async function rested(t: TestContext) {
  const fake = await FakeBroker.start(t);
  fake.partitions = 2;
  const producer = fake.producer();
  await producer.send({ ...record, key: "a" });
  const now = performance.now.bind(performance);
  t.mock.method(performance, "now", () => now() + 6_000);
  return { fake, producer };
}

test("maps the first key after a short rest with the partitions that were added", async (t) => {
  const { fake, producer } = await rested(t);
  fake.partitions = 7;
  // No limit on the wait for the look-up may expire on a slow machine.
  t.mock.timers.enable({ apis: ["setTimeout"] });
  const { partition } = await producer.send({ ...record, key: "a" });
  t.mock.timers.reset();
  assert.equal(partition, crc32("a") % 7);
});

test("sends after a short rest although the quorum is unavailable", async (t) => {
  const { fake, producer } = await rested(t);
  fake.onDescribe = () => new Promise(() => {});
  assert.equal((await producer.send({ ...record, key: "a" })).partition, crc32("a") % 2);
});

test("follows the hash of a recreated topic that has accepted a keyless record", async (t) => {
  const fake = await FakeBroker.start(t);
  fake.partitions = 7;
  const producer = fake.producer();
  await producer.send({ ...record, partition: 0 });
  fake.topicId = new Uint8Array(16).fill(1);
  fake.keyPartitioner = KeyPartitioner.MURMUR2;
  await producer.send({ ...record, partition: crc32("a") % 7 });
  assert.equal((await producer.send({ ...record, key: "a" })).partition, 5);
});

test("follows the hash of a topic that is recreated between two attempts of a first batch", async (t) => {
  const fake = await FakeBroker.start(t);
  fake.partitions = 7;
  const producer = fake.producer();
  await producer.send({ ...record, partition: 0 });
  fake.onPublish = () => {
    fake.onPublish = () => {};
    fake.topicId = new Uint8Array(16).fill(1);
    fake.keyPartitioner = KeyPartitioner.MURMUR2;
    // The refreshed metadata arrives only after the next attempt has begun.
    const requests = () => fake.published.length + fake.offsetQueries.length;
    const before = requests();
    fake.onDescribe = () => eventually(() => requests() > before);
    throw refusal("NOT_LEADER", "AFTER_REFRESH");
  };
  assert.equal((await producer.send({ ...record, key: "a" })).partition, 5);
});

for (const partitions of [2, 7]) {
  test(`places keys in order in a topic that was just recreated with ${partitions} partitions`, async (t) => {
    const fake = await FakeBroker.start(t);
    fake.partitions = 4;
    const producer = fake.producer({ batchSize: 10 });
    for (const partition of [0, 3]) await producer.send({ ...record, partition });
    fake.topicId = new Uint8Array(16).fill(1);
    fake.partitions = partitions;
    const logs = new Map<number, string[]>();
    fake.onPublish = ({ partition = 0, baseSequence, records }) => {
      if (partition >= partitions) throw refusal("UNKNOWN_PARTITION", "AFTER_REFRESH");
      if (baseSequence && !logs.has(partition)) throw refusal("UNKNOWN_PRODUCER");
      const values = records.map((one) => String(Buffer.from(one.valueForm.value ?? "")));
      logs.set(partition, [...(logs.get(partition) ?? []), ...values]);
    };
    const keys = [..."abcdefgh"];
    for (const round of "123") {
      const sends = keys.map((key) => producer.send({ topic, key, value: key + round }));
      if (round === "2") await Promise.race(sends);
    }
    await producer.flush();
    for (const key of keys) {
      const stored = logs.get(crc32(key) % partitions)?.filter((one) => one.startsWith(key));
      assert.deepEqual(stored, [`${key}1`, `${key}2`, `${key}3`]);
    }
  });
}
