// Logs through OpenTelemetry's SDK for JavaScript, to where OTEL_EXPORTER_OTLP_ENDPOINT says.
// The argument is the name of the exporter's package.
const { ROOT_CONTEXT, trace } = require("@opentelemetry/api");
const { OTLPLogExporter } = require(process.argv[2]);
const { resourceFromAttributes } = require("@opentelemetry/resources");
const { BatchLogRecordProcessor, LoggerProvider } = require("@opentelemetry/sdk-logs");

const provider = new LoggerProvider({
  resource: resourceFromAttributes({ "service.name": "shop", replica: 3 }),
  processors: [new BatchLogRecordProcessor({ exporter: new OTLPLogExporter() })],
});
const span = { traceId: "ab".repeat(16), spanId: "cd".repeat(8), traceFlags: 1 };
const context = trace.setSpanContext(ROOT_CONTEXT, span);
const bodies = ["größe", "", true, -7, 1.5, Uint8Array.of(0, 255), [1, ["a"]], { a: { b: false } }];
for (const body of [...bodies, undefined]) {
  provider.getLogger("cart").emit({ body, context, severityNumber: 17, attributes: { amount: 5 } });
}
provider.shutdown();
