image:
  repository: registry.example/rafka  # there is no published image
  tag: ""                             # by default the chart's appVersion
  digest: ""                          # sha256:…; it wins over the tag
  pullSecrets: []

# The operator for the release's namespace: see docs/operate/operator.md.
operator:
  enabled: true
  resources:
    requests: {cpu: 50m, memory: 96Mi}
  nodeSelector: {}
  tolerations: []
  podTemplate: {}  # merged into the pod's template; a list replaces the chart's list

# PodMonitors and the operator's alerts. They need the definitions of the Prometheus operator.
monitoring:
  enabled: false
  labels: {}  # the labels by which your Prometheus selects them
  loginSecret: ""  # a Secret with the keys username and password, for clusters that have metrics.password

# The web console, the schema registry and the service level probe. Each reaches its cluster with the Secret of a
# RafkaUser (userSecret), or without a login at an address (bootstrap). args are further options of its command.
# The release's namespace and the NetworkPolicy peers in allowFrom reach its port.
# With logins, the console and the registry need a certificate (tlsSecret), or args: [--tls-proxy] behind an ingress.
console:
  enabled: false
  tlsSecret: ""
  userSecret: ""
  bootstrap: ""
  args: []
  envFromSecrets: []
  allowFrom: []
  resources:
    requests: {cpu: 50m, memory: 128Mi}
  podTemplate: {}
registry:
  enabled: false
  tlsSecret: ""
  userSecret: ""
  bootstrap: ""
  args: []
  envFromSecrets: []
  allowFrom: []
  resources:
    requests: {cpu: 50m, memory: 128Mi}
  podTemplate: {}
probe:
  enabled: false
  userSecret: ""
  bootstrap: ""
  args: []
  envFromSecrets: []
  allowFrom: []
  resources:
    requests: {cpu: 50m, memory: 64Mi}
  podTemplate: {}

# A plain cluster: one StatefulSet without logins or TLS, which you restart and scale yourself.
cluster:
  enabled: false  # it also needs operator.enabled=false
  id: ""        # required, and never changed: the output of `rafka random-uuid`
  isNew: true   # with false, the voters form no cluster even if all their volumes are empty
  nodes: 3
  drainedTo: 0  # to remove nodes: the new number, once the others have no replicas
  voters: 3     # the first nodes are controllers too: 1, 3 or 5; never changed
  settings: {}  # the brokers' settings, by Kafka's names, except for listeners, roles and directories
  envFromSecrets: []  # Secrets with KAFKA_… variables, for the settings that are secret
  storage:
    size: 20Gi
    className: null   # by default the cluster's default class
  resources:
    requests: {cpu: "1", memory: 512Mi}
  # Authentication is off unless the settings turn it on. The release's namespace and these peers of a
  # NetworkPolicy reach the brokers and their metrics.
  allowFrom: []
  spreadOver: [kubernetes.io/hostname]  # topology keys for the pods; they do not affect where replicas go
  nodeSelector: {}
  tolerations: []
  podAnnotations: {}
