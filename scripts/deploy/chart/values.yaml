# See docs/kubernetes.md.

# The names cannot be changed after the installation.
nameOverride: "" # Replaces the chart's name in the names of objects and in labels.
fullnameOverride: "" # The name of the StatefulSet and the Service.
commonLabels: {} # For all objects and pods.
commonAnnotations: {}

image:
  repository: mycorrizal
  tag: "" # The default is the chart's appVersion. Put it in quotes, because YAML reads 1.0 as 1, and 12e3 as 12000.
  digest: "" # Such as sha256:…. It overrides the tag.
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
  # A Secret with tls.crt, tls.key and ca.crt for the listeners. By default, the CA issues their certificates.
  listenerSecret: ""
  # Further DNS names and IP addresses for the certificates that the CA issues, such as those of a load balancer.
  extraHosts: []

# The listeners for clients. `options` are passed to the module of the same name. `nodePort` is optional.
# `tls` applies if tls.enabled or tls.listenerSecret is set.
listeners:
  redis: { enabled: true, port: 6379, tls: true, options: {} }
  nats: { enabled: false, port: 4222, tls: true, options: {} }
  control: { enabled: true, port: 7949, tls: true, options: { advertise: none } }

# The Service for clients. It also accepts clusterIP, externalIPs, externalTrafficPolicy, internalTrafficPolicy,
# ipFamilies, ipFamilyPolicy, loadBalancerClass, loadBalancerIP, loadBalancerSourceRanges, sessionAffinity,
# sessionAffinityConfig and trafficDistribution.
service:
  type: ClusterIP
  labels: {}
  annotations: {}
  extraPorts: [] # For workflows that listen, such as [{ name: syslog, port: 5514, protocol: UDP }].

# An Ingress for the web page and the HTTP API.
ingress:
  enabled: false
  className: ""
  labels: {}
  annotations: {}
  hosts: [] # Such as [{ host: myco.example.com, paths: [{ path: /, pathType: Prefix }] }]. `paths` is optional.
  tls: [] # Such as [{ secretName: myco-web, hosts: [myco.example.com] }].

# A ServiceMonitor for the Prometheus Operator.
serviceMonitor:
  enabled: false
  namespace: ""
  labels: {}
  annotations: {}
  interval: ""
  scrapeTimeout: ""
  relabelings: []
  metricRelabelings: []

# NetworkPolicies for nodes and daemons. They always admit the cluster's own traffic.
networkPolicy:
  enabled: false
  clients: [] # The peers that may use the ports of the Service. An empty list admits all.
  monitoring: [] # The peers that may read the metrics. An empty list admits all.
  extraIngress: [] # Further ingress rules.
  egress: [{}] # The egress rules for backups, workflows and single sign-on. The default admits all.

serviceAccount:
  create: true
  name: ""
  labels: {}
  annotations: {}

podDisruptionBudget:
  enabled: true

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
envFrom: []
# Extra volumes, and their mounts in the node's container.
# The chart uses the names api, ca, config, data, listener, run and tmp.
volumes: []
volumeMounts: []
extraInitContainers: []
extraContainers: []
podLabels: {}
podAnnotations: {}
priorityClassName: ""
runtimeClassName: ""
schedulerName: ""
hostAliases: []
dnsConfig: {}
topologySpreadConstraints: [] # The default spreads the pods over zones.
affinity: {} # The default prefers a separate machine for each pod.
nodeSelector: {}
tolerations: []
securityContext: {} # Overrides fields of the default: a read-only root, no capabilities and no privilege escalation.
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
  caSecret: "" # A Secret whose key `ca.crt` verifies the control plane. The default is taken from `tls`.
  config: ""
  env: []
  envFrom: []
  volumes: []
  volumeMounts: []
  extraInitContainers: []
  extraContainers: []
  podLabels: {}
  podAnnotations: {}
  priorityClassName: ""
  runtimeClassName: ""
  schedulerName: ""
  serviceAccountName: ""
  hostAliases: []
  dnsConfig: {}
  updateStrategy: {}
  securityContext: {}
  podSecurityContext: {} # Overrides fields of the default, which runs as root to read the logs.
  affinity: {}
  resources:
    requests: { cpu: 50m, memory: 128Mi }
    limits: { memory: 512Mi }
  nodeSelector: {}
  tolerations: [{ operator: Exists }]
