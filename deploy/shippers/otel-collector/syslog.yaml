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
