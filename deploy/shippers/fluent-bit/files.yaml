# Reads log files: fluent-bit --config files.yaml
includes:
  - millstream.yaml

parsers:
  - name: file_name
    format: regex
    regex: '/(?<default_service>[^/.]+)[^/]*\z'

pipeline:
  inputs:
    - name: tail
      path: ${LOG_FILES}
      path_key: log.file.path
      read_from_head: true
      refresh_interval: 5
      db: ${STATE_DIR}/files.db
      storage.type: filesystem
      multiline.parser: stack_trace
      # By default, Fluent Bit stops reading a file at a line of more than 32 kB.
      buffer_max_size: 512k
      truncate_long_lines: true
      processors:
        logs:
          - {name: parser, key_name: log.file.path, parser: file_name, reserve_data: true, preserve_key: true}
