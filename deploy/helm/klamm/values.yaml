# How many nodes. Each is a broker. An upgrade can add more.
nodes: 3
# To lower `nodes`, first run `klamm broker drain`, and then confirm the new number here.
# docs/operations/kubernetes.md has the steps.
shrinkTo: 0
# How many of the first nodes are also controllers: 1, 3 or 5. The number cannot change later. By default 3, or 1 if the
# cluster begins with fewer nodes. If you apply the output of `helm template`, set it before you add nodes to a single one.
controllers: null

image:
  repository: klamm
  # By default the appVersion of the chart. Put a tag such as "1.10" in quotes.
  tag: ""
  pullPolicy: IfNotPresent
imagePullSecrets: []

# The name of the cluster. Nodes refuse messages from another one.
clusterId: klamm

# The chart needs one of these two values.
security:
  # A secret with the key `password`. It turns on TLS, logins and ACLs at all ports for clients, and a new cluster gets
  # the super user admin with that password. docs/operations/kubernetes.md has the steps, also for a running cluster.
  adminSecretName: ""
  # Confirms that you want a cluster without that secret, in which every pod can read and delete everything.
  # It does not replace `allowInsecure`.
  open: false
# Confirms that you want `external` without TLS, logins or ACLs, or that an upgrade may turn them off.
# Without `security.adminSecretName`, the nodes then start although the cluster has ACLs, and ignore them.
allowInsecure: false

# Settings of the nodes, by the names in docs/reference/configuration.md. They go into a ConfigMap, so passwords and
# private keys are refused. Keep those in `extraSecretName`, and refer to its files as the last three lines do.
# A value can be a list or have several lines. Write a backslash as two, as in a properties file.
settings: {}
#  num.partitions: 6
#  log.retention.hours: 168 # without a retention, records stay until you delete them
#  config.providers: secret
#  config.providers.secret.class: org.apache.kafka.common.config.provider.DirectoryConfigProvider
#  ssl.keystore.password: ${secret:/etc/kafka/secrets:keystore-password}

# For a bucket with tiered topics and backups, see ../bucket-example/values.yaml.

# An upgrade alone cannot change these. docs/operations/kubernetes.md says how to enlarge the volumes.
storage:
  size: 20Gi
  className: "" # the default one

resources:
  requests:
    cpu: 500m
    memory: 1Gi

# The resources of each node's sidecar, and of the pod of `helm test`. If you set a memory limit, allow 128Mi.
smallResources:
  requests:
    cpu: 50m
    memory: 32Mi

# How long an upgrade waits after each pod. DNS gives out a pod's old address for up to 30 seconds in most clusters.
minReadySeconds: 30

# The DNS domain of this Kubernetes cluster, for the longest names in the pods' certificates.
clusterDomain: cluster.local

# The nodes know each other by certificates, which the pods make by themselves. To use those of your own authority, name
# a secret with ca.pem, and a file for each pod, such as RELEASE-0.pem. docs/operations/kubernetes.md has the commands.
certificates:
  secretName: ""

# A secret whose files every node gets in /etc/kafka/secrets, such as a key store that `settings` name for clients.
extraSecretName: ""

# The login of `helm test`, if `settings` give the listener GRPC TLS or logins. With `security`, the default is admin.
# The secret is mounted in /etc/kafka/secrets, and its client.properties is a file for KLAMM_CLIENT_CONFIG
# (docs/security/index.md). The user must be allowed to create, write, read and delete topics whose names begin
# with helm-test-.
testSecretName: ""

# Addresses for clients outside of Kubernetes: one service for each node. They need `security`, or `allowInsecure`.
external:
  type: "" # NodePort or LoadBalancer
  # Annotations for these services, such as the one with which your cloud makes a load balancer private.
  annotations: {}
  # With SASL_SSL, clients need TLS and a password. With SSL, they need a certificate if `settings` have
  # listener.name.external.ssl.client.auth=required. Anything else needs `allowInsecure`.
  protocol: SASL_SSL
  # What clients are told for each node, in order, as host:port. With NodePort, the ports are those of the services.
  addresses: []
  #  - kafka.example.com:30094
  #  - kafka.example.com:30095
  #  - kafka.example.com:30096
  # Whether the SDK can connect too, at the same hosts and at ports that are higher by 100. Its listener, GRPC_EXTERNAL,
  # gets the same protocol, and a copy of the `settings` that begin with listener.name.external. By default it is on with
  # SASL_SSL and PLAINTEXT. With SSL, check first that it asks for certificates if EXTERNAL does. SASL_PLAINTEXT also
  # needs sasl.plain.without.tls.enable. If `extraEnv` configures EXTERNAL, it is off by default, because variables are
  # not copied.
  grpc: null

# A schema registry at RELEASE-registry:8081, for programs inside of Kubernetes.
registry:
  enabled: false
  replicas: 2 # each can write
  # A secret that turns on HTTPS. It is required with `security`, or if `settings` protect the listener GRPC. Its keys:
  #   registry.pem         the registry's private key and certificate, from `klamm certs server registry HOST`, never a
  #                        node's. With SSL at GRPC, add --client, because it is the registry's login, too
  #   ca.pem               with TLS at GRPC: the authority of the brokers' certificates. Not needed with `security`
  #   username, password   with SASL at GRPC: the registry's own login, by default with SCRAM-SHA-512
  secretName: ""
  # Further names by which clients without a login reach the registry, such as that of an ingress.
  hostNames: []
  resources:
    requests:
      cpu: 100m
      memory: 256Mi
  # More variables, such as SCHEMA_REGISTRY_SCHEMA_COMPATIBILITY_LEVEL.
  extraEnv: []

# Only nodes may reach the ports for nodes, and only monitoring the port 9404, if the network of this Kubernetes cluster
# knows policies. Every pod may reach the ports for clients.
networkPolicy: true
# Who monitoring is: the peers of a network policy. With an empty list, nobody can read the metrics.
monitoringFrom:
  - namespaceSelector:
      matchLabels:
        kubernetes.io/metadata.name: monitoring

# Whether the Prometheus operator collects the metrics.
serviceMonitor: false
# Labels for the ServiceMonitors. A Prometheus may take only those with a certain label: that of kube-prometheus-stack
# needs `release` with the name of its own Helm release.
serviceMonitorLabels: {}
# With ACLs, the metrics need a token. By default, the chart creates the secret RELEASE-metrics with the key `token`.
# To choose the token yourself, as you should under Argo CD, name a secret with that key.
metricsSecretName: ""

# Whether two nodes may share a machine: then its loss can stop the cluster.
allowSharedMachines: false

# The security context of all pods. On OpenShift, which chooses the user and the group, set fsGroup to null.
podSecurityContext:
  runAsNonRoot: true
  fsGroup: 1000
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile:
    type: RuntimeDefault

# Annotations for the service account of the nodes, such as the role of a workload identity for the bucket.
serviceAccount:
  annotations: {}

# These four apply to the pods of the nodes and of the registry.
podLabels: {}
podAnnotations: {}
nodeSelector: {}
tolerations: []
# More variables for the nodes, as a list of name and value or valueFrom.
extraEnv: []
