apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: millstream-shipper
  labels: &labels
    # The name differs from that of the nodes, which the NetworkPolicy and the PodMonitor select.
    app.kubernetes.io/name: millstream-shipper
    app.kubernetes.io/part-of: millstream
spec:
  selector:
    matchLabels: *labels
  template:
    metadata:
      labels: *labels
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      tolerations:
        - operator: Exists
      securityContext:
        # Root owns the log files and the state folder on the host.
        runAsUser: 0
        runAsGroup: 0
        seccompProfile:
          type: RuntimeDefault
      containers:
        - name: collector
          image: otel/opentelemetry-collector-contrib:0.165.0
          args: ["--config", "/etc/shipper/millstream.yaml", "--config", "/etc/shipper/files.yaml"]
          env:
            # In another namespace, use millstream.NAMESPACE, and give this namespace the label millstream-client=true.
            - name: BROKER_HOST
              value: millstream
            - name: BROKER_PORT
              value: "9092"
            - name: LOG_FILES
              value: /var/log/pods/*/*/*.log
            - name: STATE_DIR
              value: /var/lib/millstream-shipper
            - name: HOSTNAME
              valueFrom:
                fieldRef:
                  fieldPath: spec.nodeName
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: ["ALL"]
          resources:
            requests:
              cpu: 100m
              memory: 128Mi
            limits:
              memory: 512Mi
          volumeMounts:
            - name: config
              mountPath: /etc/shipper
              readOnly: true
            - name: pods
              mountPath: /var/log/pods
              readOnly: true
            - name: state
              mountPath: /var/lib/millstream-shipper
      volumes:
        - name: config
          configMap:
            name: millstream-shipper
        - name: pods
          hostPath:
            path: /var/log/pods
            type: Directory
        # The read positions and the queue must outlive the pod.
        - name: state
          hostPath:
            path: /var/lib/millstream-shipper
            type: DirectoryOrCreate
