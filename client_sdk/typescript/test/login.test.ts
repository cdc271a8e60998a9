/** Credentials: their validation, the token cache and the protection of secrets. */

import assert from "node:assert/strict";
import { test } from "node:test";
import { inspect } from "node:util";
import { type ClientOptions, MillstreamError, Producer } from "@millstream/client";
import { eventually, FakeBroker, refusal } from "./fake_broker.js";

// Login is not exported. Testing it directly needs no connection to a remote address.
const { Login } = await import(new URL("../../dist/client/login.js", import.meta.url).href);
const loginOf = (options: ClientOptions) =>
  Login.of({ requestTimeoutMs: 30_000, logger: { warn() {} }, ...options });

test("shares a token, and refreshes it before its expiry and once after a rejection", async (t) => {
  t.mock.timers.enable({ apis: ["Date"] });
  let calls = 0;
  const login = loginOf({
    tokenCallback: () => ({ token: `${++calls}`, expiresAt: new Date(Date.now() + 100_000) }),
  });
  await Promise.all([login.grant(), login.grant()]);
  assert.equal(calls, 1);
  t.mock.timers.tick(81_000);
  await login.grant();
  await new Promise(setImmediate);
  assert.equal((await login.grant()).headers.authorization, "Bearer 2");
  const rejection = new MillstreamError("UNAUTHENTICATED", "expired");
  assert.equal(login.failed(await login.grant(), rejection).retriable, true);
  assert.equal(login.failed(await login.grant(), rejection).retriable, false);
  assert.equal((await login.grant()).headers.authorization, "Bearer 3");
});

test("sends credentials only over TLS or to loopback", () => {
  const login = loginOf({ token: "secret" });
  for (const address of ["localhost:1", "127.0.0.2:1", "[::1]:1"]) login.checkPrivate(address);
  assert.throws(() => login.checkPrivate("127.0.0.1.invalid:1"), { reason: "INVALID_CONFIG" });
  loginOf({ token: "secret", plaintextCredentialsAllow: true }).checkPrivate("broker.invalid:1");
  loginOf({ token: "secret", tls: {} }).checkPrivate("broker.invalid:1");
});

test("does not reveal secrets (CVE-2019-12399)", async (t) => {
  const fake = await FakeBroker.start(t);
  assert.doesNotMatch(inspect(fake.producer({ token: "secret" }), { depth: null }), /secret/);
  for (const options of [
    { token: "secret\n" },
    { password: "secret" },
    { token: "secret".repeat(3000) },
  ]) {
    assert.throws(
      () => new Producer(options),
      (error: MillstreamError) => error.reason === "INVALID_CONFIG" && !/secret/.test(`${error}`),
    );
  }
});

test("renews the token of an idle client through an outage, until it is closed", async (t) => {
  t.mock.timers.enable({ apis: ["Date", "setTimeout"] });
  let calls = 0;
  const login = loginOf({
    tokenCallback: () => {
      if (++calls === 2 || calls === 3) throw new Error("outage");
      return { token: `${calls}`, expiresAt: new Date(Date.now() + 100_000) };
    },
    // A logger that throws must not cause an unhandled rejection.
    logger: { warn: () => assert.fail("broken logger") },
  });
  const pass = async (seconds: number) => {
    for (let left = seconds; left > 0; left--) {
      t.mock.timers.tick(1_000);
      await new Promise(setImmediate);
    }
  };
  await login.grant();
  await pass(99);
  assert.equal(calls, 4);
  assert.equal((await login.grant()).headers.authorization, "Bearer 4");
  login.close();
  await pass(200);
  assert.equal(calls, 4);
});

test("reports a faulty callback without its secrets (CVE-2019-12399), and calls it again", async (t) => {
  t.mock.timers.enable({ apis: ["Date"] });
  const faults: [() => Promise<string>, RegExp][] = [
    [() => JSON.parse("secret"), /threw SyntaxError$/],
    [() => Promise.reject(new TypeError("secret", { cause: { code: "ENOTFOUND" } })), /ENOTFOUND/],
    [() => Promise.reject(Symbol("secret")), /type symbol/],
    [async () => "secret\n", /must return/],
    [() => new Promise(() => {}), /did not return/],
  ];
  for (const [fault, message] of faults) {
    let calls = 0;
    const warnings: string[] = [];
    const login = loginOf({
      tokenCallback: () => (++calls === 1 ? fault() : "token"),
      requestTimeoutMs: 20,
      logger: { warn: (text) => warnings.push(text) },
    });
    await assert.rejects(login.grant(), { reason: "UNAUTHENTICATED", message });
    assert.doesNotMatch(inspect([await login.grant().catch(inspect), warnings]), /secret/);
    assert.deepEqual([calls, warnings.length], [1, 1]);
    t.mock.timers.tick(1_000);
    assert.equal((await login.grant()).headers.authorization, "Bearer token");
  }
});

test("replaces a token that only the watch for fenced brokers finds rejected", async (t) => {
  const url = new URL("../../dist/client/fenced_broker_watcher.js", import.meta.url);
  const { FencedBrokerWatcher } = await import(url.href);
  let calls = 0;
  const login = loginOf({ tokenCallback: () => `${++calls}` });
  const watchCluster = () => {
    throw refusal("UNAUTHENTICATED");
  };
  const connect = (address: string) => ({
    address,
    calls: new Set(),
    metadata: { watchCluster },
    close() {},
  });
  const watcher = new FencedBrokerWatcher(connect, () => {}, login);
  t.after(() => watcher.close());
  watcher.learn(new Map([1, 2].map((id) => [id, `localhost:${id}`])));
  await eventually(() => calls > 1);
});
