// Logs through OpenTelemetry's SDK for Node.js, with the exporter and the resource that it chooses
// by default. The argument is the number of lines.
const { logs } = require("@opentelemetry/api-logs");
const { NodeSDK } = require("@opentelemetry/sdk-node");

const sdk = new NodeSDK({ serviceName: "shop" });
sdk.start();
for (let number = 0; number < Number(process.argv[2]); number++) {
  logs.getLogger("cart").emit({ body: `line ${number}`, severityText: "info" });
}
sdk.shutdown();
