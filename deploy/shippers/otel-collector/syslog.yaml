# Receives syslog messages in the format of RFC 5424 over TCP, one on each line. Use it with millstream.yaml.
receivers:
  syslog:
    protocol: rfc5424
    tcp:
      listen_address: ${env:SYSLOG_ADDRESS}
    retry_on_failure:
      enabled: true
      max_elapsed_time: 0
    operators:
      # Replace syslog's abbreviations, such as "err", with the full names of the levels.
      - type: add
        if: &has_priority attributes.priority != nil
        field: attributes.level
        value: EXPR(split("EMERGENCY ALERT CRITICAL ERROR WARNING NOTICE INFO DEBUG", " ")[attributes.priority % 8])
      - type: severity_parser
        if: *has_priority
        parse_from: attributes.level
        mapping: {fatal: EMERGENCY, error3: ALERT, error2: CRITICAL, info2: NOTICE}
      - {id: level, type: remove, if: *has_priority, field: attributes.level}
      - {id: message, type: move, if: attributes.message != nil, from: attributes.message, to: body}
      - {id: service, type: move, if: attributes.appname != nil, from: attributes.appname, to: 'resource["service.name"]'}
      - {id: host, type: move, if: attributes.hostname != nil, from: attributes.hostname, to: 'resource["host.name"]'}
      - {id: pid, type: add, if: &has_pid 'string(attributes.proc_id) matches "^[0-9]{1,9}$"', field: 'resource["process.pid"]', value: EXPR(int(attributes.proc_id))}
      - {id: proc_id, type: remove, if: *has_pid, field: attributes.proc_id}

service:
  pipelines:
    logs/syslog:
      receivers: [syslog]
      exporters: [otlp_http]
