/** Host names, with a fake DNS whose addresses are all on loopback. */

import assert from "node:assert/strict";
import dns from "node:dns";
import { once } from "node:events";
import http2 from "node:http2";
import net from "node:net";
import { type TestContext, test } from "node:test";
import { connectNodeAdapter } from "@connectrpc/connect-node";
import { eventually, FakeBroker, refusal, topic } from "./fake_broker.js";

const record = { topic, value: "v" };
const [V4, V6] = ["127.0.0.1", "::1"];
const probe = net.createServer().listen(0, V6).unref();
const skip = await once(probe, "listening").then(
  () => false,
  () => "this machine has no IPv6",
);
probe.close();

type Answer = (error: Error | null, found?: dns.LookupAddress[]) => void;

/** The test may change the returned records. */
function fakeDns(t: TestContext, records: Record<string, string[]>): Record<string, string[]> {
  t.mock.method(dns, "lookup", (host: string, _: unknown, answer: Answer) => {
    const found = records[host]?.map((address) => ({ address, family: net.isIP(address) }));
    const missing = Object.assign(new Error(`getaddrinfo ENOTFOUND ${host}`), {
      code: "ENOTFOUND",
    });
    setImmediate(() => answer(found ? null : missing, found));
  });
  return records;
}

/** Listens on the IPv6 loopback address, with the port that the broker has on IPv4. */
async function beside(t: TestContext, fake: FakeBroker, server: net.Server): Promise<void> {
  await once(server.listen(fake.port, V6), "listening");
  t.after(() => void server.close());
}

test("skips a bootstrap name that does not resolve", async (t) => {
  const fake = await FakeBroker.start(t);
  fakeDns(t, { "broker.test": [V4] });
  const bootstrapServers = `gone.test:${fake.port},broker.test:${fake.port}`;
  await fake.producer({ bootstrapServers }).send(record);
  assert.match(fake.warnings.join(), /ENOTFOUND gone\.test/);
});

test("follows a broker that advertises an IPv6 address", { skip }, async (t) => {
  const fake = await FakeBroker.start(t, V6);
  fake.advertised = { host: V6, port: fake.port };
  await fake.producer({ bootstrapServers: `[${V6}]:${fake.port}` }).send(record);
  assert.deepEqual(fake.warnings, []);
});

test("names the failure of each address, and knows that nothing was sent", { skip }, async (t) => {
  const fake = await FakeBroker.start(t);
  const unused = net.createServer().listen(0, V4);
  await once(unused, "listening");
  fake.advertised = { host: "broker.test", port: (unused.address() as net.AddressInfo).port };
  unused.close();
  fakeDns(t, { "broker.test": [V6, V4] });
  fake.onPublish = () => {
    throw refusal("INTERNAL_TOPIC");
  };
  const failed = assert.rejects(fake.producer().send(record), { indeterminate: false });
  await eventually(() => fake.warnings.length);
  // A later attempt goes through the bootstrap server, which rejects it.
  fake.advertised = undefined;
  await failed;
  assert.match(fake.warnings.join(), /ECONNREFUSED ::1.*ECONNREFUSED 127\.0\.0\.1/);
});

test("leaves an address of a name that accepts connections but is frozen", { skip }, async (t) => {
  const fake = await FakeBroker.start(t);
  await beside(
    t,
    fake,
    net.createServer((socket) => socket.on("error", () => {}).resume()),
  );
  fakeDns(t, { "broker.test": [V6, V4] });
  const bootstrapServers = `broker.test:${fake.port}`;
  await fake.producer({ bootstrapServers, requestTimeoutMs: 2_000 }).send(record);
  assert.equal(fake.published.length, 1);
});

test("resolves a broker's name again if it led to a node that is no broker", {
  skip,
}, async (t) => {
  const fake = await FakeBroker.start(t);
  await beside(t, fake, http2.createServer(connectNodeAdapter({ routes: () => {} })));
  const records = fakeDns(t, { "broker.test": [V6] });
  fake.advertised = { host: "broker.test", port: fake.port };
  const sent = fake.producer().send(record);
  await Promise.race([sent, eventually(() => fake.warnings.length)]);
  records["broker.test"] = [V4];
  await sent;
  assert.match(fake.warnings.join(), /its DNS record may be outdated/);
});
