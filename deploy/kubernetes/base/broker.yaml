apiVersion: v1
kind: Service
metadata:
  name: millstream-broker
  labels:
    app.kubernetes.io/component: broker
spec:
  clusterIP: None
  # Nodes must find one another before they are ready.
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: millstream
    app.kubernetes.io/component: broker
  ports:
    - name: grpc
      port: 9092
      appProtocol: kubernetes.io/h2c
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: millstream-broker
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: millstream
      app.kubernetes.io/component: broker
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: millstream-broker
  labels:
    app.kubernetes.io/component: broker
spec:
  serviceName: millstream-broker
  replicas: 3
  # Kubernetes cannot change this in an existing StatefulSet. New installations should add components/parallel.
  podManagementPolicy: OrderedReady
  updateStrategy:
    type: RollingUpdate
    # Without this, a pod that is deleted during an update returns with the old template.
    rollingUpdate:
      partition: 0
  selector:
    matchLabels:
      app.kubernetes.io/name: millstream
      app.kubernetes.io/component: broker
  template:
    metadata:
      labels:
        app.kubernetes.io/name: millstream
        app.kubernetes.io/component: broker
      annotations:
        prometheus.io/scrape: "true"
        prometheus.io/port: "9644"
    spec:
      serviceAccountName: millstream
      automountServiceAccountToken: false
      # Nodes find one another by name; variables with the addresses of Services are of no use to them.
      enableServiceLinks: false
      terminationGracePeriodSeconds: 120
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile:
          type: RuntimeDefault
      # Each pod needs its own host. With too few hosts, add the component shared-hosts.
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels:
                  app.kubernetes.io/name: millstream
                  app.kubernetes.io/component: broker
      initContainers:
        # Leaves a formatted folder as it is.
        - name: format
          image: millstream
          args: ["format", "--ignore-formatted"]
          envFrom: &config
            - configMapRef:
                name: millstream
          env: &identity
            - name: POD_INDEX
              valueFrom:
                fieldRef:
                  fieldPath: metadata.labels['apps.kubernetes.io/pod-index']
            - name: POD_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            - name: POD_NAMESPACE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.namespace
            - name: MILLSTREAM_STATEFULSET_REVISION
              valueFrom:
                fieldRef:
                  fieldPath: metadata.labels['controller-revision-hash']
            - name: MILLSTREAM_NODE__ID
              value: "20$(POD_INDEX)"
            - name: MILLSTREAM_PROCESS__ROLES
              value: broker
            - name: MILLSTREAM_ADVERTISED__LISTENERS
              value: $(POD_NAME).millstream-broker.$(POD_NAMESPACE).svc:9092
          securityContext: &locked
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: ["ALL"]
          volumeMounts: &mounts
            - name: data
              mountPath: /var/lib/millstream
            - name: temporary-files
              mountPath: /tmp
          resources: &small
            requests:
              cpu: 100m
              memory: 128Mi
            limits:
              memory: 512Mi
      containers:
        - name: millstream
          image: millstream
          args: ["serve"]
          envFrom: *config
          env: *identity
          ports:
            - name: grpc
              containerPort: 9092
            - name: admin
              containerPort: 9644
          # Recovery after an unclean stop may take a while: it counts as starting.
          startupProbe:
            grpc:
              port: 9092
              service: startup
            periodSeconds: 2
            timeoutSeconds: 5
            failureThreshold: 450
          readinessProbe:
            grpc:
              port: 9092
              service: ready
            periodSeconds: 5
            timeoutSeconds: 5
          # Only "the event loop is alive": a node without a quorum must not be restarted for it.
          livenessProbe:
            grpc:
              port: 9092
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          securityContext: *locked
          volumeMounts: *mounts
          resources:
            requests:
              cpu: 250m
              memory: 1Gi
            limits:
              memory: 3Gi
      volumes:
        - name: temporary-files
          emptyDir: {}
  volumeClaimTemplates:
    # The API server adds apiVersion, kind and volumeMode, so GitOps tools would report their absence as a difference.
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data
      spec:
        accessModes: ["ReadWriteOnce"]
        volumeMode: Filesystem
        resources:
          requests:
            storage: 64Gi
  persistentVolumeClaimRetentionPolicy:
    whenDeleted: Retain
    whenScaled: Retain
