# Receives the logs and spans of applications with OTLP over HTTP. Use it with millstream.yaml.
# Each signal has its own queue, so a cluster that rejects spans still receives all logs.
receivers:
  otlp:
    protocols:
      http:
        endpoint: ${env:OTLP_ADDRESS}

service:
  pipelines:
    logs/otlp:
      receivers: [otlp]
      exporters: [otlp_http]
    traces/otlp:
      receivers: [otlp]
      exporters: [otlp_http]
