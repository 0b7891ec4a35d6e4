image:
  repository: registry.example/rafka  # there is no published image
  tag: ""                             # by default the chart's appVersion
  digest: ""                          # sha256:…; it wins over the tag
  pullSecrets: []

# The operator for the release's namespace, in place of a plain cluster: see docs/operator.md.
operator:
  enabled: false
  resources:
    requests: {cpu: 50m, memory: 96Mi}
  nodeSelector: {}
  tolerations: []

# A plain cluster: one StatefulSet, which you restart and scale yourself.
cluster:
  enabled: true
  id: ""        # required, and never changed: the output of `rafka random-uuid`
  isNew: true   # set it to false once all pods have been ready
  nodes: 3
  drainedTo: 0  # to remove nodes: the new number, once the others have no replicas
  voters: 3     # the first nodes are controllers too; never changed
  settings: {}  # the brokers' settings, by Kafka's names
  envFromSecrets: []  # Secrets with KAFKA_… variables, for the settings that are secret
  storage:
    size: 20Gi
    className: null   # by default the cluster's default class
  resources:
    requests: {cpu: "1", memory: 512Mi}
  # Authentication is off unless the settings turn it on. The release's namespace and these peers of a
  # NetworkPolicy reach the brokers and their metrics.
  allowFrom: []
  spreadOver: [kubernetes.io/hostname]
  nodeSelector: {}
  tolerations: []
  podAnnotations: {}
