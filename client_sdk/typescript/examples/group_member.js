// Prints its share of a topic until Ctrl-C: node group_member.js TOPIC [HOST:PORT]

import { Consumer } from "@millstream/client";

const [topic = "greetings", bootstrapServers] = process.argv.slice(2);
await using consumer = new Consumer({
  bootstrapServers,
  topics: [topic],
  groupId: "printers",
  onAssign: (partitions) => console.error("assigned", partitions),
  onRevoke: (partitions) => console.error("revoked", partitions),
});
process.once("SIGINT", () => consumer.close());

for await (const record of consumer) {
  console.log(`${record.partition}@${record.offset} ${record.value}`);
}
