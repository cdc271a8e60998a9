/** Slow, stalled and broken connections. An unhandled `error` event would fail the test run. */

import assert from "node:assert/strict";
import { randomBytes } from "node:crypto";
import { test } from "node:test";
import { setTimeout } from "node:timers/promises";
import { eventually, FakeBroker, topic } from "./fake_broker.js";
import { Link } from "./link.js";

const record = { topic, value: "v" };
const impatient = { keepaliveTimeMs: 5_000, keepaliveTimeoutMs: 1_000 };

test("keepalive", { concurrency: true }, async (t) => {
  await Promise.all([
    t.test("lets an upload take longer than the ping and request time-outs", async (t) => {
      const fake = await FakeBroker.start(t);
      const link = await Link.start(t, fake.port);
      const producer = fake.producer({ ...impatient, ...link.options, requestTimeoutMs: 5_000 });
      await producer.send(record);
      const { connections } = link;
      link.holdUploads();
      const sent = producer.send({ topic, value: Buffer.alloc(900_000) });
      await setTimeout(7_000);
      link.release();
      await sent;
      assert.deepEqual([link.connections, fake.warnings], [connections, []]);
    }),
    t.test("replaces a connection on which pings get no response", async (t) => {
      const fake = await FakeBroker.start(t);
      const link = await Link.start(t, fake.port);
      const producer = fake.producer({ ...impatient, ...link.options });
      await producer.send(record);
      link.holdUploads();
      await producer.send(record);
      assert.match(fake.warnings.join(), /keepaliveTimeoutMs/);
    }),
  ]);
});

test("survives connections that are reset during uploads", async (t) => {
  const fake = await FakeBroker.start(t);
  const link = await Link.start(t, fake.port);
  const producer = fake.producer(link.options);
  for (let round = 0; round < 10; round++) {
    const sent = producer.send({ topic, value: Buffer.alloc(500_000) });
    await setTimeout(round);
    link.reset();
    await sent;
  }
  assert.ok(link.connections > 2);
});

test("lets a broker send far more than 64 KiB per round trip", async (t) => {
  const fake = await FakeBroker.start(t);
  const link = await Link.start(t, fake.port);
  fake.values = [randomBytes(675_000).toString("base64")];
  // From here on, no window update reaches the broker.
  fake.onSubscribe = () => link.holdUploads();
  fake.consumer(link.options);
  await eventually(() => link.downloadedBytes > 675_000);
});
