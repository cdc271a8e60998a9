# Reads log files, including the files in which Kubernetes keeps the output of pods. Use it with millstream.yaml.
receivers:
  file_log:
    include: ["${env:LOG_FILES}"]
    # The Collector must not ship its own errors about shipping.
    exclude: ["/var/log/pods/*_millstream-shipper-*/*/*.log"]
    start_at: beginning
    storage: file_storage
    include_file_name: false
    include_file_path: true
    preserve_leading_whitespaces: true
    # A broker rejects records of more than 1 MiB by default.
    max_log_size: 512KiB
    resource:
      host.name: ${env:HOSTNAME}
    retry_on_failure:
      enabled: true
      max_elapsed_time: 0
    operators:
      # The service is the name of the file without its extension, or the name of the container.
      - type: add
        field: resource["service.name"]
        value: EXPR(split(last(split(attributes["log.file.path"], "/")), ".")[0])
      - type: container
        if: attributes["log.file.path"] matches "/[^/_]+_[^/_]+_[0-9a-f-]+/[^/]+/[0-9]+[.]log$"
        max_log_size: 512KiB
      - id: container_name
        type: copy
        if: resource["k8s.container.name"] != nil
        from: resource["k8s.container.name"]
        to: resource["service.name"]

      # Join the lines of a stack trace. A JSON line is always complete. A pod's stdout and stderr share one file.
      - {id: stream, type: add, field: attributes.stream, value: 'EXPR(attributes["log.file.path"] + string(attributes["log.iostream"]))'}
      - type: recombine
        if: not (body startsWith "{")
        combine_field: body
        is_first_entry: not (body matches `^(\s|$|Caused by:|During handling of|The above exception|([\w.$]*(Error|Exception|Interrupt|Exit)|(\w+\.)+[A-Z]\w*)(:|$))`)
        source_identifier: attributes.stream
        force_flush_period: 2s
        max_log_size: 256KiB
      - {id: no_stream, type: remove, field: attributes.stream}
      - {id: no_line_feed, type: add, if: body endsWith "\n", field: body, value: 'EXPR(trimSuffix(body, "\n"))'}

      # Find the fields of a line. A line that does not parse is sent as text.
      - type: json_parser
        if: body startsWith "{"
        parse_ints: true
        on_error: send_quiet
      - id: text_level
        type: regex_parser
        if: not (body startsWith "{")
        regex: '^.{0,64}?\b(?P<level>TRACE|DEBUG|INFO|NOTICE|WARN|WARNING|ERROR|CRITICAL|FATAL)\b'
        on_error: send_quiet
      - id: python_traceback
        type: regex_parser
        if: body startsWith "Traceback (most recent call last):"
        regex: '^(?P<exception>.*\n(?:[ \t].*\n)+(?P<message>\S.*)(?s:.*))'
        on_error: send_quiet
      - id: stack_trace
        type: regex_parser
        if: attributes.exception == nil and body matches `\n[ \t]+(at |File ")`
        regex: '^(?P<exception>(?P<message>.*)(?s:.*))'
      - id: exception_level
        type: add
        if: attributes.exception != nil and attributes.level == nil
        field: attributes.level
        value: ERROR

      # Move the core fields to their places in an OpenTelemetry log record.
      - type: time_parser
        if: &has_time string(attributes.time) matches `^\d{4}-\d\d-\d\dT[\d:.]+(Z|[+-]\d\d:\d\d)$`
        parse_from: attributes.time
        layout_type: gotime
        layout: "2006-01-02T15:04:05Z07:00"
      - {id: time, type: remove, if: *has_time, field: attributes.time}
      - {type: severity_parser, if: &has_level type(attributes.level) == "string", parse_from: attributes.level}
      - {id: level, type: remove, if: *has_level, field: attributes.level}
      - {type: scope_name_parser, if: &has_logger type(attributes.logger) == "string", parse_from: attributes.logger}
      - {id: logger, type: remove, if: *has_logger, field: attributes.logger}
      - type: trace_parser
        if: string(attributes.trace_id) matches "^[0-9a-f]{32}$" and string(attributes.span_id) matches "^[0-9a-f]{16}$"
        trace_id: {parse_from: attributes.trace_id}
        span_id: {parse_from: attributes.span_id}
      - {id: msg, type: move, if: attributes.message == nil and attributes.msg != nil, from: attributes.msg, to: attributes.message}
      - {id: event, type: move, if: attributes.message == nil and attributes.event != nil, from: attributes.event, to: attributes.message}
      - {id: message, type: move, if: attributes.message != nil, from: attributes.message, to: body}
      - {id: service, type: move, if: type(attributes.service) == "string", from: attributes.service, to: 'resource["service.name"]'}
      - {id: host, type: move, if: type(attributes.host) == "string", from: attributes.host, to: 'resource["host.name"]'}
      - {id: pid, type: move, if: attributes.pid != nil, from: attributes.pid, to: 'resource["process.pid"]'}
      - {id: exception, type: move, if: attributes.exception != nil, from: attributes.exception, to: 'attributes["exception.stacktrace"]'}

service:
  pipelines:
    logs/files:
      receivers: [file_log]
      exporters: [otlp_http]
