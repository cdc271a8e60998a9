# Reads the files in which Kubernetes keeps the output of pods: fluent-bit --config pods.yaml
includes:
  - millstream.yaml

parsers:
  - name: pod_path
    format: regex
    regex: '/(?<k8s_namespace>[^/_]+)_(?<k8s_pod>[^/_]+)_[^/_]+/(?<default_service>(?<k8s_container>[^/]+))/[^/]+\z'

pipeline:
  inputs:
    - name: tail
      # A tag for each file keeps the stack traces of different containers apart.
      tag: pods.*
      path: ${LOG_FILES}
      path_key: log.file.path
      read_from_head: true
      refresh_interval: 5
      db: ${STATE_DIR}/pods.db
      storage.type: filesystem
      multiline.parser: cri
      processors:
        logs:
          - {name: multiline, multiline.key_content: log, multiline.parser: stack_trace, emitter_storage.type: filesystem}
          - {name: parser, key_name: log.file.path, parser: pod_path, reserve_data: true, preserve_key: true}
          - name: modify
            remove: [time, _p]
            rename:
              - k8s_namespace k8s.namespace.name
              - k8s_pod k8s.pod.name
              - k8s_container k8s.container.name
              - stream log.iostream
