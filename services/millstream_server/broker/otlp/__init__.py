"""Takes the logs of OpenTelemetry's SDKs and collectors: `LogsService` of OTLP."""
