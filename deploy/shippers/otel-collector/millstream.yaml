# Sends logs and spans to Millstream with OTLP over HTTP. Combine this file with any of files.yaml, syslog.yaml and otlp.yaml:
#   otelcol-contrib --config millstream.yaml --config files.yaml
# docs/logs/shippers.md describes the environment variables.
extensions:
  file_storage:
    directory: ${env:STATE_DIR}
    create_directory: true

exporters:
  otlp_http:
    endpoint: http://${env:BROKER_HOST}:${env:BROKER_PORT}
    compression: zstd
    retry_on_failure:
      initial_interval: 1s
      max_interval: 10s
      # By default, the exporter drops a batch after five minutes.
      max_elapsed_time: 0
    sending_queue:
      storage: file_storage
      sizer: bytes
      queue_size: 1073741824
      # By default, a full queue drops new lines. This setting pauses the receivers instead.
      block_on_overflow: true
      # One request at a time keeps the lines in order.
      num_consumers: 1
      batch:
        sizer: bytes
        min_size: 1048576
        max_size: 4194304
        flush_timeout: 200ms

service:
  extensions: [file_storage]
