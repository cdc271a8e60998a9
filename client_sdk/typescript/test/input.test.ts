/** Mistakes that JavaScript lets through get one clear sentence. */

import assert from "node:assert/strict";
import { test } from "node:test";
import { FakeBroker, topic } from "./fake_broker.js";

test("refuses bad options", async (t) => {
  const fake = await FakeBroker.start(t);
  const cases: [object, RegExp][] = [
    [{ groupID: "g" }, /cannot have "groupID", only .*groupId/],
    [{ topics: undefined }, /must have "topics"/],
    [{ topics: topic }, /topics must be an array/],
    [{ bootstrapServers: [] }, /one or more addresses/],
    [{ maxPollRecords: "5" }, /an integer from 1/],
    [{ tls: { ca: "ca.pem" } }, /not its name/],
    [{ tls: { key: "-----BEGIN " } }, /both cert and key/],
  ];
  for (const [options, message] of cases)
    assert.throws(() => fake.consumer(options), { reason: "INVALID_CONFIG", message });
});

test("refuses bad records", async (t) => {
  const producer = (await FakeBroker.start(t)).producer();
  const cases: [object, RegExp][] = [
    [{ value: undefined }, /must have "value"/],
    [{ value: {} }, /a string, a Uint8Array or null/],
    [{ topic: "a b" }, /topic must be a name/],
    [{ headers: new Map() }, /headers must be/],
    [{ partition: 1 }, /has no partition 1/],
    [{ value: Buffer.alloc(2 ** 21) }, /exceeds maxRequestSize/],
  ];
  for (const [fields, message] of cases)
    await assert.rejects(producer.send({ topic, value: "", ...fields }), { message });
});
