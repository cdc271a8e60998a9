# Finds the core fields of each line, and sends it to Millstream with OTLP over HTTP. files.yaml and pods.yaml include this file.
# docs/logs/shippers.md describes the environment variables.
service:
  flush: 1
  storage.path: ${STATE_DIR}/chunks
  # By default, the pause between retries grows to more than half an hour.
  scheduler.base: 1
  scheduler.cap: 10
  # A broker rejects records of more than 1 MiB by default.
  multiline_buffer_limit: 512k

multiline_parsers:
  # Joins the lines of a stack trace. A JSON line is always complete.
  - name: stack_trace
    type: regex
    flush_timeout: 2000
    # A pod's stdout and stderr share one file.
    key_group: stream
    rules:
      - state: start_state
        regex: '/^[^{]/'
        next_state: more
      - state: more
        regex: '/^(\s|$|Caused by:|During handling of|The above exception|([\w.$]*(Error|Exception|Interrupt|Exit)|(\w+\.)+[A-Z]\w*)(:|$))/'
        next_state: more

parsers:
  - name: without_line_feed
    format: regex
    regex: '\A(?<raw_line>(?m:.*)[^\n])\n+\z'
  - name: json_line
    format: json
    # This parser must leave the field "time" to the two parsers that check its format.
    time_keep: true
  - name: text_level
    format: regex
    regex: '\A(?!\{).{0,64}?\b(?<level>TRACE|DEBUG|INFO|NOTICE|WARN|WARNING|ERROR|CRITICAL|FATAL)\b'
  - name: python_traceback
    format: regex
    regex: '\A(?<exception>Traceback \(most recent call last\):\n(?:[ \t].*\n)+(?<message>\S.*)(?m:.*))'
  - name: stack_trace
    format: regex
    regex: '\A(?=(?m:.*?)\n[ \t]+(?:at |File "))(?<exception>(?<message>.*)(?m:.*))'
  - name: time_with_fraction
    format: regex
    regex: '\A(?<time>\d{4}-\d\d-\d\dT[\d:]+\.\d+(?:Z|[+-]\d\d:\d\d))\z'
    time_key: time
    time_format: '%Y-%m-%dT%H:%M:%S.%L%z'
  - name: time_in_seconds
    format: regex
    regex: '\A(?<time>\d{4}-\d\d-\d\dT[\d:]+(?:Z|[+-]\d\d:\d\d))\z'
    time_key: time
    time_format: '%Y-%m-%dT%H:%M:%S%z'

pipeline:
  filters:
    # A JSON line may have a field of its own named "log".
    - {name: modify, match: '*', rename: log raw_line}
    - {name: parser, match: '*', key_name: raw_line, parser: without_line_feed, reserve_data: true}
    - {name: parser, match: '*', key_name: raw_line, parser: text_level, reserve_data: true, preserve_key: true}
    - {name: parser, match: '*', key_name: raw_line, parser: [json_line, python_traceback, stack_trace], reserve_data: true, preserve_key: true}
    - {name: parser, match: '*', key_name: time, parser: [time_with_fraction, time_in_seconds], reserve_data: true}
    - {name: modify, match: '*', condition: key_exists exception, add: level ERROR}
    - name: modify
      match: '*'
      # "rename" does nothing if the new name exists.
      rename:
        - msg message
        - event message
        - raw_line message
        - service service.name
        - default_service service.name
        - host host.name
        - pid process.pid
        - exception exception.stacktrace
      add: host.name ${HOSTNAME}
      remove: [raw_line, default_service]

  outputs:
    - name: opentelemetry
      match: '*'
      host: ${BROKER_HOST}
      port: ${BROKER_PORT}
      compress: zstd
      logs_body_key: $message
      logs_body_key_attributes: true
      logs_severity_text_message_key: $level
      logs_trace_id_message_key: $trace_id
      logs_span_id_message_key: $span_id
      # Send each chunk in one request. If a chunk takes several, Fluent Bit retries it only if the last request fails.
      batch_size: 1000000
      # By default, Fluent Bit drops a chunk after one retry.
      retry_limit: no_limits
      storage.total_limit_size: 1G
      log_response_payload: false
