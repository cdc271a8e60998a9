// Sends each line of stdin as a record: node send_lines.js TOPIC [HOST:PORT]

import { createInterface } from "node:readline";
import { Producer } from "@millstream/client";

const [topic = "greetings", bootstrapServers] = process.argv.slice(2);
const producer = new Producer({ bootstrapServers });

for await (const value of createInterface({ input: process.stdin })) {
  // Waiting for room, and not for each answer, lets records share batches.
  await producer.ready();
  producer.send({ topic, value }).catch((error) => {
    console.error(error.message);
    process.exitCode = 1;
  });
}
await producer.close();
