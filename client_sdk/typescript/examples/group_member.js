// Prints its share of a topic until Ctrl-C: node group_member.js TOPIC [HOST:PORT]

import { Consumer } from "@millstream/client";

const [topic = "greetings", bootstrapServers] = process.argv.slice(2);
const consumer = new Consumer({
  bootstrapServers,
  topics: [topic],
  groupId: "printers",
  autoOffsetReset: "earliest",
  onAssign: (partitions) => console.error("reading", partitions),
  onRevoke: (partitions) => console.error("giving up", partitions),
});
process.once("SIGINT", () => consumer.close());

try {
  for await (const record of consumer)
    console.log(`${record.partition}@${record.offset} ${record.value}`);
} finally {
  await consumer.close();
}
