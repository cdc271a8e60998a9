# Only for a parent chart that lists this chart with `condition: millstream.enabled`.
enabled: true

# The shape cannot be changed after the installation.
#   single:   one pod with all roles, for development. Configure it under `node`.
#   combined: three pods with all roles. Configure them under `node`.
#   separate: a StatefulSet for each role. Configure them under `metadata`, `broker` and `coordinator`.
shape: combined

# The values of each StatefulSet. These are the keys and their defaults:
#
#                                   node           metadata   broker   coordinator
#   replicas                        3 (single: 1)  3          3        2
#   storage.size                    64Gi           8Gi        64Gi     (no volume)
#   storage.className               the default storage class
#   resources                       250m CPU, and the following memory
#     requests.memory               1Gi            512Mi      1Gi      512Mi
#     limits.memory                 4Gi            1Gi        3Gi      1Gi
#   terminationGracePeriodSeconds   120            90         120      90
#
# `storage.size` is a whole number with a unit: write 1536Gi instead of 1.5Ti.
# Each request or limit in `resources` replaces only its own default, and "" removes that default.
# `settings` and `extraEnv` add to the top-level values with these names. `nodeSelector`, `tolerations` and `affinity` replace them.
# In the shape combined, the pods after the first three are brokers and coordinators, but not metadata nodes.
node: {}
metadata: {}
broker: {}
coordinator: {}

# The prefix of all object names. Empty: RELEASE-millstream, or RELEASE if it contains "millstream".
fullnameOverride: ""
# The setting cluster.id, which cannot be changed after the installation. Empty: the prefix of the object names.
clusterId: ""
# The DNS domain of the Kubernetes cluster, for the names in certificates.
clusterDomain: cluster.local

image:
  # Without a tag or a digest, such as registry.example.com:5000/millstream.
  repository: millstream
  # Empty: the chart's appVersion.
  tag: ""
  # sha256:…, which takes precedence over the tag.
  digest: ""
  # Empty: Kubernetes' default.
  pullPolicy: ""
imagePullSecrets: []

# Node settings by their dotted names, such as `log.retention.ms: 1d`. A change starts a rolling update.
# Quote a value such as 010 or no, which Helm would read as 8 or false before the chart sees it.
# With --set, escape the dots: 'settings.log\.retention\.ms=1d'.
# Recommended: `log.retention.disk.percent: 80` deletes spans, and then the oldest records of the largest log topics, before a volume is full.
settings: {}
extraEnv: []
extraVolumes: []
extraVolumeMounts: []

# Keep old records in object storage. The other archive.* settings and log.local.retention.ms belong under `settings`.
archive:
  # s3://BUCKET/PREFIX, gs://BUCKET/PREFIX, az://CONTAINER/PREFIX or file:///FOLDER. The bucket must exist. Empty: no archive.
  url: ""
  # The address of a server that is compatible with S3, such as http://minio.storage.svc:9000.
  endpoint: ""
  # The region of an S3 bucket.
  region: ""
  # A Secret whose keys become environment variables of the brokers, which read them when they start:
  #   s3://  AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY
  #   gs://  GOOGLE_SERVICE_ACCOUNT_KEY
  #   az://  AZURE_STORAGE_ACCOUNT_NAME and AZURE_STORAGE_ACCOUNT_KEY
  # For a workload identity, set serviceAccount.annotations instead of keys.
  existingSecret: ""
  # For file://, the PersistentVolumeClaim that the brokers mount at FOLDER. Several brokers need ReadWriteMany.
  existingClaim: ""

# Create the cluster from a backup. A cluster that is not empty ignores these values.
restore:
  # The URL of the backup, or the original's archive.url. It is read with the endpoint, region and Secret under `archive`.
  # For file://, mount the folder with archive.existingClaim or extraVolumeMounts.
  from: ""
  # The backup to restore, if the URL has several.
  backup: ""

kafka:
  # Open port 9093 of brokers and coordinators for Kafka clients.
  enabled: false

# Receive syslog on the brokers, through the Service NAME-syslog.
syslog:
  enabled: false
  # Open port 514 for UDP and TCP.
  plaintext: true
  # Open port 6514 for TLS, with the certificates and the clientAuth under `tls`.
  tls: false
  # The user that all senders write as. Required with tls or auth.
  user: ""
  # ClusterIP, or LoadBalancer for senders outside Kubernetes.
  type: ClusterIP
  # The networks that may send to the load balancer, such as 10.0.0.0/8.
  sourceRanges: []
  annotations: {}

console:
  # Serve the web console on the gRPC port of the brokers.
  enabled: false
  # Origins at which browsers open the console, such as https://logs.example.com. The names of the chart's Services need no entry.
  origins: []
  # The console's address in the links of notifications. Empty: the first origin, the external Service or the internal one.
  url: ""

tls:
  # Use TLS between nodes and for clients. cert-manager issues the certificates, unless existingSecret is set.
  enabled: false
  # Whether clients need a certificate: required or optional. Empty: optional if auth requires credentials, and otherwise required.
  clientAuth: ""
  # A Secret with the keys ca.crt and, for each pod, POD.crt and POD.key.
  # If clients need a certificate, provisioning needs one too, in provisioning.crt and provisioning.key.
  existingSecret: ""
  certManager:
    # The name, kind and group of a private issuer that fills in ca.crt. Empty: the chart creates a CA for this release.
    issuerRef: {}
    duration: 2160h
    # Longer than the 14 days after which the alert MillstreamCertificateExpires fires.
    renewBefore: 720h
    # Further DNS names or IPv4 addresses in the certificates of the brokers.
    extraDnsNames: []

auth:
  enabled: false
  # required or optional
  authentication: required
  # enforce, audit or "off" (in quotes)
  authorization: enforce
  # The name of a Secret whose key `token` holds the admin token.
  adminTokenSecret: ""
  # The name of a Secret whose key `secret` holds the cluster secret. Several nodes need it without TLS, and SCRAM should have it.
  # In a running cluster, set it in an upgrade of its own before you set enabled.
  clusterSecret: ""
  # Principals to which ACLs do not apply, each as User:NAME.
  superUsers: []
  # Accept passwords and tokens on listeners without TLS.
  allowPlaintextCredentials: false
  # Single sign-on with OpenID Connect, which needs the console. The other jwt.* and sso.* settings belong under `settings`.
  sso:
    # The provider's URL, and the cluster's client there.
    issuer: ""
    clientId: ""
    # The name of a Secret whose key `secret` holds the client's secret. Empty: the client is public.
    clientSecret: ""
    # The name of a Secret whose key `ca.crt` holds the provider's private CA.
    caSecret: ""

# A Job creates and updates these with `millstream cluster apply` at each installation and upgrade. Removing a grant revokes it, and removing another entry deletes nothing.
provisioning:
  # Each has a name, and optionally partitions, replicationFactor and settings, such as `retention.ms: 1d`.
  topics: []
  # Each has a name and a passwordSecret, which is the name of a Secret with the key `password`.
  users: []
  # Each has a user, a list of operations, and at least one of topics, groups, transactionalIds and `cluster: true`.
  # The user "Group:NAME" is a user group from jwt.groups.claim, whereas `groups` lists consumer groups.
  # A final * makes a name a prefix, and the topic "@logs" stands for all log topics. Optional: `permission: deny`, and host.
  acls: []
  # Each has a name, and one of pattern, regex, nginx, python and logback, as in `millstream parser create`.
  # Optional: where, topics, timeLayout, timezone, and levels, such as {E: error}.
  parsers: []
  # Each has a name, topics, and one action, as in `millstream policy create`: mask, fields or regexes, optionally with `hash: true`;
  # `drop: true`; or `sample: 10%`. Optional: where. Such as {name: secrets, topics: "@logs", mask: [email, bearer-token]}.
  # A new installation stores no line until the Job has applied them.
  policies: []
  # Alerts on log lines, as in a file for `millstream alert apply`. The rules search with the permissions of the admin token.
  alerts:
    # Each has a name, a kind (such as webhook or slack) and a urlSecret, which is the name of a Secret with the key `url`.
    # A URL that is no secret may be given as url instead. The kind email also has recipients and a sender. The kind template has
    # a body, a contentType and headers, each with a name and a valueSecret (a Secret with the key `value`) or a value.
    destinations: []
    # Such as {name: errors, topics: otlp-logs, query: level>=error, above: 10, within: 5m, for: 2m, keepFiring: 10m, to: [oncall]}.
    rules: []
    # Delete the rules that the chart created and that the values now omit.
    prune: false
  # The Job fails and changes nothing if it would delete records, drop important lines or revoke grants. Its log then gives the reason,
  # and a code for this value. A code confirms one upgrade with the same entries, whose Job always runs as a hook.
  confirm: ""
  # Run the Job as a hook, so that Helm waits for it and reports its failure. With --wait, hooks start only when all pods are ready,
  # so set this to false if a parent chart's pods need the topics to become ready. The Job then also runs after a rollback.
  hook: true

# A second listener for clients outside Kubernetes, with a Service for each broker and coordinator and one for bootstrapping.
external:
  # The other values under external need this.
  enabled: false
  # LoadBalancer or NodePort
  type: LoadBalancer
  loadBalancer:
    # Clients bootstrap from PREFIX.DOMAIN, and then connect to POD.DOMAIN, at port 9092 (gRPC) or 9093 (Kafka).
    domain: ""
    className: ""
    sourceRanges: []
  nodePort:
    # A DNS name or an IPv4 address that leads to Kubernetes nodes.
    # Empty: each pod advertises the IP address of its host, which rules out TLS.
    host: ""
    # The gRPC port for bootstrapping. Broker N has first + 2 + 2N, and coordinator N has first + 100 + 2N. Kafka's ports are one higher.
    first: 31000
    # The API server's --service-node-port-range, which must contain all these ports.
    allowedRange: 30000-32767
  # Annotations of all external Services.
  annotations: {}
  tls:
    enabled: true
    # As tls.clientAuth.
    clientAuth: ""
    # A Secret of the type kubernetes.io/tls, with a certificate for all external names. Empty: the nodes' own certificates.
    # If clients need a certificate and tls.enabled is false, its key ca.crt must hold the private CA that issues their certificates.
    existingSecret: ""
  # required, optional or "off" (in quotes). Empty: required if auth is enabled, and otherwise off.
  authentication: ""
  # Allow an external listener without TLS, or one that admits clients with neither credentials nor a certificate.
  allowInsecure: false

monitoring:
  # These two need the Prometheus operator. Set the labels that your Prometheus selects.
  podMonitor:
    enabled: false
    interval: 15s
    labels: {}
  # The rules cover all clusters that Prometheus scrapes, so enable them in only one release.
  rules:
    enabled: false
    labels: {}
  # A ConfigMap for each Grafana dashboard, with the label that Grafana's sidecar looks for.
  dashboards:
    enabled: false
    labels:
      grafana_dashboard: "1"
    annotations: {}
  # A ConfigMap with which Grafana's sidecar adds the cluster as a Loki data source. networkPolicy must admit Grafana as a client.
  # Grafana takes the secrets from its own environment variables:
  #   with auth                      MILLSTREAM_TOKEN
  #   with tls                       MILLSTREAM_CA_CERT, as PEM text
  #   if clients need a certificate  MILLSTREAM_CLIENT_CERT and MILLSTREAM_CLIENT_KEY
  dataSource:
    enabled: false
    # The labels that the sidecar looks for. Empty: grafana_datasource=1.
    labels: {}
    # Fields of Grafana's data source that replace the chart's, such as name, uid or secureJsonData.
    overrides: {}

networkPolicy:
  # Admit clients only from this namespace, and from namespaces with the label millstream-client=true.
  # Outgoing connections, such as those to the archive and to the destinations of alerts, are not restricted.
  enabled: true
  # Further NetworkPolicy peers that may connect as clients.
  extraClients: []
  # The admin port serves metrics without authentication. It admits namespaces with the label millstream-scraper=true, and these peers.
  scrapers: []

# Parallel or OrderedReady, under which a stuck pod keeps all higher ones from starting. Several metadata nodes always use Parallel.
# Empty: an existing StatefulSet keeps its policy, and a new one gets Parallel. `helm template` cannot tell them apart and renders
# OrderedReady, so set Parallel for a new installation with a tool such as Argo CD.
podManagementPolicy: ""

# For Argo CD: before each synchronization, run a Job that fails if a change could stop a ready pod while another is not ready.
# Helm needs no such Job for an upgrade, and always runs it before a rollback.
preUpgradeCheck: false

podDisruptionBudget:
  # Let Kubernetes evict only one pod of each StatefulSet at a time.
  enabled: true

# How the pods of each StatefulSet are spread: none, preferred or required.
spread:
  # Empty: a new installation requires different hosts for pods with volumes, and an upgrade keeps its placement.
  # `helm template` cannot see an installed release, so set this in a tool such as Argo CD if your pods share hosts.
  hosts: ""
  # Use this only if all Kubernetes nodes have the label topology.kubernetes.io/zone.
  zones: none
  # Use each pod's zone as its broker.rack, so that a partition's replicas are in different zones. Needs Kubernetes 1.35.
  zoneAsRack: false
nodeSelector: {}
tolerations: []
affinity: {}
priorityClassName: ""
podLabels: {}
podAnnotations: {}

serviceAccount:
  create: true
  # Empty: the prefix of the object names.
  name: ""
  # Such as eks.amazonaws.com/role-arn, for access to the archive.
  annotations: {}

# In the nodes' pods, fsGroupChangePolicy defaults to OnRootMismatch.
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 10001
  fsGroup: 10001
  seccompProfile:
    type: RuntimeDefault
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities:
    drop: ["ALL"]

# Set these for one upgrade only.
maintenance:
  # Allow fewer brokers than before. Decommission the brokers first, or their replicas are lost.
  allowScaleDown: false
  # Allow weaker authentication or authorization than the installed release has, on either listener.
  allowWeakerAuth: false
  # Allow another archive.url, or none. Copy the whole archive first, or its records are unreadable.
  allowArchiveChange: false
  # Stop no pod. Each pod gets the new values when you delete it, so that you can repair an unready pod first.
  holdUpdate: false
  # The name of a metadata node's pod that lost its disk, and may format a new one.
  replaceLostDisk: ""
