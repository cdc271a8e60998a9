/** Whole programs: the published ones, how they exit, and how they load the package. */

import assert from "node:assert/strict";
import { readFile } from "node:fs/promises";
import { join } from "node:path";
import { type TestContext, test } from "node:test";
import { build } from "esbuild";
import { FakeBroker, refusal, topic } from "./fake_broker.js";
import { PACKAGE, project, run } from "./program.js";

async function rejectingBad(t: TestContext): Promise<FakeBroker> {
  const fake = await FakeBroker.start(t);
  fake.onPublish = ({ records }) => {
    const values = records.map((one) => String(Buffer.from(one.valueForm.value ?? "")));
    if (values.includes("bad")) throw refusal("RECORD_TOO_LARGE");
  };
  return fake;
}

const endings: [string, string, number, RegExp][] = [
  ["ignores a failed send", "send('bad');", 1, /1 record failed/],
  ["handles only the success of a failed send", "send('bad').then(() => {});", 1, /refused/],
  ["exits before a record is acknowledged", "send('a'); process.exit(0);", 1, /before 1 of its/],
  ["sends after its close", "await producer.close(); send('a');", 1, /is closed/],
  ["catches a failed send", "send('bad').catch(() => {});", 0, /^$/],
  ["catches a failed close", "send('bad'); await producer.close().catch(() => {});", 0, /^$/],
  [
    "exits after it has handled an aborted send",
    `const abort = new AbortController();
     const sent = producer.send({ topic: "${topic}", value: "a" }, { signal: abort.signal });
     abort.abort();
     await sent.catch(() => process.exit(0));`,
    0,
    /^$/,
  ],
  ["ignores a send that succeeds", "send('a');", 0, /^$/],
  [
    "throws in a block whose producer fails too",
    "await using _ = producer; send('bad'); throw new Error('own' + ' error');",
    1,
    /own error/,
  ],
];
for (const [what, code, exitCode, stderr] of endings) {
  test(`a program that ${what} has the exit code ${exitCode}`, async (t) => {
    const fake = await rejectingBad(t);
    const folder = await project(t, {
      "app.mjs": `
        import { Producer } from "@millstream/client";
        const producer = new Producer({ bootstrapServers: "127.0.0.1:${fake.port}" });
        const send = (value) => producer.send({ topic: "${topic}", value });
        ${code}`,
    });
    const outcome = await run(t, [join(folder, "app.mjs")]);
    assert.match(outcome.stderr, stderr);
    assert.equal(outcome.code, exitCode);
  });
}

for (const [ending, warnings] of [
  ["process.exit();", 1],
  ["await consumer.close();", 1],
  ["await consumer.commit(); process.exit();", 0],
  ["throw new Error('own error');", 0],
] as const) {
  test(`a job that ends with ${ending} logs ${warnings} warnings of uncommitted records`, async (t) => {
    const fake = await FakeBroker.start(t);
    const folder = await project(t, {
      "app.mjs": `
        import { Consumer } from "@millstream/client";
        const bootstrapServers = "127.0.0.1:${fake.port}";
        const consumer = new Consumer({ bootstrapServers, topics: ["${topic}"], groupId: "jobs" });
        console.log((await consumer.poll()).length);
        ${ending}`,
    });
    const { stdout, stderr } = await run(t, [join(folder, "app.mjs")]);
    assert.match(stdout, /3/);
    assert.equal(stderr.match(/3 delivered records.*commit\(\)/g)?.length ?? 0, warnings);
  });
}

test("the example that sends lines fails if a line is not stored", async (t) => {
  const fake = await rejectingBad(t);
  const words = [join(PACKAGE, "examples/send_lines.js"), topic, `127.0.0.1:${fake.port}`];
  assert.equal((await run(t, words, "a\nb\n")).code, 0);
  const outcome = await run(t, words, "a\nbad\nb\n");
  assert.match(outcome.stderr, /1 record failed/);
  assert.equal(outcome.code, 1);
});

test("the README's stream commits only the records before the one that fails", async (t) => {
  const fake = await FakeBroker.start(t);
  fake.values = [..."abcdefghij"];
  const readme = await readFile(join(PACKAGE, "README.md"), "utf8");
  const [, example = ""] = /## Streams and workers.*?```js\n(.*?)```/s.exec(readme) ?? [];
  const folder = await project(t, {
    "app.mjs": example.replace("9092", `${fake.port}`).replace("orders", topic),
    // The fourth record fails once all later ones are finished.
    "handle.mjs": `
      import { setImmediate } from "node:timers/promises";
      const last = Promise.withResolvers();
      export async function handle(value) {
        if (String(value) === "j") last.resolve();
        if (String(value) !== "d") return;
        await last.promise;
        await setImmediate();
        throw new Error("no such customer");
      }`,
  });
  const outcome = await run(t, [join(folder, "app.mjs")]);
  assert.match(outcome.stderr, /no such customer/);
  assert.deepEqual([outcome.code, fake.committed, fake.events.at(-1)], [1, 3n, "leave"]);
});

for (const format of [undefined, "cjs", "esm"] as const) {
  test(`works ${format ? `in an esbuild bundle as ${format}` : "with require"}`, async (t) => {
    const fake = await FakeBroker.start(t);
    const folder = await project(t, {
      "app.cjs": `
        const { Producer } = require("@millstream/client");
        new Producer({ bootstrapServers: "127.0.0.1:${fake.port}" })
          .send({ topic: "${topic}", value: "v" })
          .then(({ partition }) => console.log("stored in " + partition));`,
    });
    const source = join(folder, "app.cjs");
    const outfile = join(folder, format === "esm" ? "bundle.mjs" : "bundle.cjs");
    if (format) {
      const options = { bundle: true, minify: true, platform: "node" } as const;
      await build({ ...options, entryPoints: [source], format, outfile });
    }
    const outcome = await run(t, [format ? outfile : source]);
    assert.deepEqual(outcome, { code: 0, stdout: "stored in 0\n", stderr: "" });
  });
}
