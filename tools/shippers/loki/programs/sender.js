// Logs each line of stdin. Usage: node sender.js SENDER URL
const [app, url] = process.argv.slice(2);
const options = { host: new URL(url).origin, labels: { app } };

function createLogger() {
  if (app === "pino-loki") {
    const pino = require("pino");
    return pino(pino.transport({ target: "pino-loki", options }));
  }
  const Loki = require("winston-loki");
  const transport = new Loki({ ...options, json: app.endsWith("json") });
  return require("winston").createLogger({ transports: [transport] });
}

const logger = createLogger();
require("node:readline")
  .createInterface({ input: process.stdin })
  .on("line", (line) => logger.error(line))
  .on("close", () => process.exit());
