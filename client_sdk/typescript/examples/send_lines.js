// Sends each line of stdin as a record: node send_lines.js TOPIC [HOST:PORT]

import { createInterface } from "node:readline";
import { Producer } from "@millstream/client";

const [topic = "greetings", bootstrapServers] = process.argv.slice(2);
// The end of the program waits for all records, and throws if one of them has failed.
await using producer = new Producer({ bootstrapServers });

for await (const value of createInterface({ input: process.stdin })) {
  // Waiting for buffer space, and not for each acknowledgement, lets records share batches.
  await producer.ready();
  producer.send({ topic, value });
}
