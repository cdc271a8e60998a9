// Exports one span and one metric through OpenTelemetry's SDK for Node.js, and prints the SDK's
// warnings and errors. The OTEL_EXPORTER_OTLP_* variables choose the endpoint and the protocol.
const api = require("@opentelemetry/api");
const { NodeSDK } = require("@opentelemetry/sdk-node");

const printAs = (level) => console.log.bind(console, level);
api.diag.setLogger({ warn: printAs("warning"), error: printAs("error") }, api.DiagLogLevel.WARN);
const idGenerator = { generateSpanId: () => "0e".repeat(8) };
const sdk = new NodeSDK({ serviceName: "shop", autoDetectResources: false, idGenerator });
sdk.start();

const traceState = api.createTraceState("a=1,b=2");
const parent = { traceId: "0a".repeat(16), spanId: "0c".repeat(8), traceFlags: 1, traceState };
const attributes = { text: '\0\n"😀', empty: "", big: -(2 ** 53), tiny: 5e-324, list: [true, null] };
const at = (nanoseconds) => [1_790_000_000, nanoseconds];
const span = api.trace.getTracer("cart", "1.2").startSpan(
  "größe",
  { kind: api.SpanKind.SERVER, startTime: at(1), attributes, links: [{ context: parent, attributes }] },
  api.trace.setSpanContext(api.ROOT_CONTEXT, parent),
);
span.addEvent("retry", attributes, at(2));
span.recordException({ name: "TypeError", message: "no price" }, at(3));
span.setStatus({ code: api.SpanStatusCode.ERROR, message: "failed" });
span.end(at(12_345_679));
api.metrics.getMeter("cart").createCounter("orders").add(1);
sdk.shutdown();
