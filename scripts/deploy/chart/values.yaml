# See docs/kubernetes.md.

image:
  repository: mycorrizal
  tag: "" # The default is the chart's appVersion.
  pullPolicy: IfNotPresent
  pullSecrets: []

replicas: 3
podManagementPolicy: Parallel # Or OrderedReady. It cannot be changed after the installation.
clusterDomain: cluster.local

storage:
  size: 10Gi
  className: "" # The default is the cluster's default StorageClass.

# A node uses at most 90 % of its memory limit.
resources:
  requests: { cpu: 250m, memory: 1Gi }
  limits: { memory: 1Gi }

tls:
  # Mutual TLS between nodes. Without it, any pod that reaches the peer port can join the cluster.
  enabled: true
  # A Secret with the files ca.pem, ca.key and gossip.key from `mycorrizal init`.
  caSecret: ""
  # A Secret with tls.crt, tls.key and ca.crt, which enables TLS on the listeners for clients.
  listenerSecret: ""

# The listeners for clients. `options` are passed to the module of the same name.
listeners:
  redis: { enabled: true, port: 6379, options: {} }
  nats: { enabled: false, port: 4222, options: {} }
  control: { enabled: true, port: 7949, options: { advertise: none } }

# Spreads pods and replicas over zones. This creates a ClusterRole that can read Node objects.
zones:
  enabled: true
  topologyKey: topology.kubernetes.io/zone

shutdown:
  delaySeconds: 5 # The time for Kubernetes to stop sending new connections to the pod.
  drainSeconds: 240 # The time limit for the drain. 0 disables it.
  handoverSeconds: 60 # The time that remains between SIGTERM and SIGKILL.

probes:
  periodSeconds: 2
  startupSeconds: 1800 # The time limit for loading the data directory.

config: "" # Lua statements that change the table `config`, which is the node's configuration.
env: []
volumes: []
volumeMounts: []
podAnnotations: {}
serviceAccountAnnotations: {}
affinity: {} # The default prefers a separate machine for each pod.
nodeSelector: {}
tolerations: []
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 10001
  runAsGroup: 10001
  fsGroup: 10001
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: { type: RuntimeDefault }

# One daemon on each machine, which offers the container logs to workflows as the connection `pods`.
daemons:
  enabled: false
  tokenSecret: "" # A Secret whose key `token` is the output of `pulse daemon invite`.
  config: ""
  env: []
  resources:
    requests: { cpu: 50m, memory: 128Mi }
    limits: { memory: 512Mi }
  nodeSelector: {}
  tolerations: [{ operator: Exists }]
