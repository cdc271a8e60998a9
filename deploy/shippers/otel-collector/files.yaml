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
      # The service is the name of the container, or of the file without its extension. nginx/access.log belongs to nginx.
      - type: add
        field: resource["service.name"]
        value: EXPR(let path = split(attributes["log.file.path"], "/"); let name = split(path[-1], ".")[0]; name in ["access", "error"] ? path[-2]:name)
      - {id: docker, type: container, if: 'attributes["log.file.path"] matches "/[0-9a-f]{64}-json[.]log$"', format: docker, add_metadata_from_filepath: false}
      - id: docker_name
        type: add
        if: attributes["log.iostream"] != nil
        field: resource["service.name"]
        value: EXPR(attributes.attrs?.tag ?? resource["service.name"][:12])
      - type: container
        if: attributes["log.file.path"] matches "/[^/_]+_[^/_]+_[0-9a-f-]+/[^/]+/[0-9]+[.]log$"
        max_log_size: 512KiB
      - id: container_name
        type: copy
        if: resource["k8s.container.name"] != nil
        from: resource["k8s.container.name"]
        to: resource["service.name"]

      # Join the lines of a stack trace. A JSON line is always complete. A pod's stdout and stderr share one file.
      - {id: no_line_feed, type: add, if: body endsWith "\n", field: body, value: 'EXPR(trimSuffix(body, "\n"))'}
      - {id: stream, type: add, field: attributes.stream, value: 'EXPR(attributes["log.file.path"] + string(attributes["log.iostream"]))'}
      - type: recombine
        if: not (body startsWith "{")
        combine_field: body
        is_first_entry: not (body matches `^(\s|$|Caused by:|During handling of|The above exception|([\w.$]*(Error|Exception|Interrupt|Exit)|(\w+\.)+[A-Z]\w*)(:|$))`)
        source_identifier: attributes.stream
        force_flush_period: 2s
        max_log_size: 256KiB
      - {id: no_stream, type: remove, field: attributes.stream}
      - id: python_traceback
        type: regex_parser
        if: body startsWith "Traceback (most recent call last):"
        regex: '^(?P<exception>(?P<kind>\w+).*\n(?:[ \t].*\n)+(?P<message>\S.*)(?s:.*))'
        parse_to: attributes.own
        severity: {parse_from: attributes.own.kind, mapping: {error: Traceback}, overwrite_text: true}
        on_error: send_quiet
      - id: stack_trace
        type: regex_parser
        if: attributes.own == nil and body matches `\n[ \t]+(at |File ")`
        regex: '^(?P<exception>(?P<message>.*)(?s:.*))'
        parse_to: attributes.own
      - {id: message, type: move, if: attributes.own != nil, from: attributes.own.message, to: body}
      - {id: exception, type: move, if: attributes.own != nil, from: attributes.own.exception, to: 'attributes["exception.stacktrace"]'}

      # The broker finds the fields of a line. Only a JSON line's time, service and host must replace those of the Collector.
      - {type: json_parser, if: 'body startsWith "{"', parse_to: attributes.own, on_error: send_quiet}
      - type: time_parser
        if: string(attributes.own?.time) matches `^\d{4}-\d\d-\d\dT[\d:.]+(Z|[+-]\d\d:\d\d)$`
        parse_from: attributes.own.time
        layout_type: gotime
        layout: "2006-01-02T15:04:05Z07:00"
      - {id: service, type: move, if: 'type(attributes.own?.service) == "string"', from: attributes.own.service, to: 'resource["service.name"]'}
      - {id: host, type: move, if: 'type(attributes.own?.host) == "string"', from: attributes.own.host, to: 'resource["host.name"]'}
      - {type: remove, if: attributes.own != nil, field: attributes.own}

service:
  pipelines:
    logs/files:
      receivers: [file_log]
      exporters: [otlp_http]
