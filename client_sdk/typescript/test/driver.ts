#!/usr/bin/env node
/** The program that the scenarios of all SDKs talk to; see `tests/sdks/driver.py`. */

import { readFileSync } from "node:fs";
import { createInterface } from "node:readline";
import {
  Consumer,
  MillstreamError,
  type PollOptions,
  Producer,
  type SendResult,
} from "@millstream/client";

type Config = Record<string, string>;
interface Sent {
  topic: string;
  key: string | null;
  value: string | null;
  headers: [string, string | null][];
  partition?: number;
  timestamp_ms?: number;
}
type Command =
  | { op: "producer"; config: Config }
  | { op: "consumer"; config: Config; topics: string[]; commit_on_revoke: boolean }
  | { op: "send"; records: Sent[]; unchecked?: boolean }
  | { op: "poll"; timeout_ms: number }
  | { op: "begin_read"; count: number }
  | { op: "end_read"; cancel: boolean }
  | { op: "seek"; topic: string; partition: number; offset: number }
  | { op: "flush" | "commit" | "close" | "log" | "cancelled_poll" };

let producer: Producer;
let consumer: Consumer;
let reading: { controller: AbortController; result: Promise<object> };
const results: Promise<object>[] = [];
const warnings: string[] = [];

function optionsOf(config: Config): object {
  const pem = (name: string) => {
    const path = config[`ssl.${name}.location`];
    return path && readFileSync(path);
  };
  const options = Object.fromEntries(
    Object.entries(config)
      .filter(([key]) => !/^(ssl|security|token)\./.test(key))
      .map(([key, text]) => [
        key.replace(/\.(.)/g, (_, letter) => letter.toUpperCase()),
        !key.endsWith(".id") && /^(\d+|true|false)$/.test(text) ? JSON.parse(text) : text,
      ]),
  );
  options.logger = { warn: (line: string) => warnings.push(line) };
  const tokenFile = config["token.file"];
  if (tokenFile) options.tokenCallback = () => readFileSync(tokenFile, "utf8");
  if (config["security.protocol"] !== "SSL") return options;
  return { ...options, tls: { ca: pem("ca"), cert: pem("certificate"), key: pem("key") } };
}

function decoded(text: string | null): Buffer | null {
  return text === null ? null : Buffer.from(text, "base64");
}

function failure(error: unknown): object {
  if (error instanceof MillstreamError) return { error };
  throw error;
}

function send({ key, value, headers, timestamp_ms, ...place }: Sent): Promise<SendResult> {
  return producer.send({
    ...place,
    key: decoded(key),
    value: decoded(value),
    headers: headers.map(([name, text]) => [name, decoded(text)] as const),
    timestampMs: timestamp_ms,
  });
}

function placeOf({ partition, offset }: SendResult): object {
  return { partition, offset: offset === null ? null : Number(offset) };
}

async function poll(options: PollOptions) {
  return {
    records: (await consumer.poll(options)).map((record) => {
      const { timestampMs, offset, ...others } = record.toJSON();
      return { ...others, offset: Number(offset), timestamp_ms: timestampMs };
    }),
    assignment: consumer.assignment().map(({ topic, partition }) => [topic, partition]),
  };
}

async function read(count: number, signal: AbortSignal): Promise<object> {
  const polls = [];
  try {
    for (let left = count; left > 0;) {
      const polled = await poll({ signal });
      polls.push(polled);
      left -= polled.records.length;
    }
  } catch (error) {
    if (!(error instanceof MillstreamError && error.reason === "ABORTED")) return failure(error);
  }
  return { polls };
}

async function execute(command: Command): Promise<object> {
  switch (command.op) {
    case "producer":
      producer = new Producer(optionsOf(command.config));
      return {};
    case "send":
      for (const record of command.records) {
        await producer.ready();
        const receipt = send(record);
        if (!command.unchecked) results.push(receipt.then(placeOf, failure));
      }
      return {};
    case "flush": {
      const receipts = results.splice(0);
      await producer.flush();
      return { results: await Promise.all(receipts) };
    }
    case "consumer":
      consumer = new Consumer({
        topics: command.topics,
        onRevoke: () => command.commit_on_revoke && consumer.commit(),
        ...optionsOf(command.config),
      });
      return {};
    case "poll":
      return poll({ timeoutMs: command.timeout_ms });
    case "cancelled_poll":
      await poll({ signal: AbortSignal.abort() }).catch(failure);
      return {};
    case "log":
      return { lines: warnings.splice(0) };
    case "begin_read": {
      const controller = new AbortController();
      reading = { controller, result: read(command.count, controller.signal) };
      return {};
    }
    case "end_read":
      if (command.cancel) reading.controller.abort();
      return reading.result;
    case "seek":
      await consumer.seek(command, BigInt(command.offset));
      return {};
    case "commit":
      await consumer.commit();
      return {};
    case "close":
      results.length = 0;
      for (const one of await Promise.allSettled([producer?.close(), consumer?.close()])) {
        if (one.status === "rejected") throw one.reason;
      }
      return {};
  }
}

for await (const line of createInterface({ input: process.stdin })) {
  const command: Command = JSON.parse(line);
  console.log(JSON.stringify(await execute(command).catch(failure)));
}
// A test that dies sends no close. No process.exit: the scenarios check that nothing stays alive.
await execute({ op: "close" }).catch(failure);
process.stdin.destroy();
