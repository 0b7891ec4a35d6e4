# For Google GKE. NOT RUN THERE: only a local API server has checked these values.
# premium-rwo is the class of SSD persistent disks.
image:
  repository: europe-west1-docker.pkg.dev/my-project/my-repository/rafka
operator: {enabled: false}
cluster:
  enabled: true  # a plain cluster, without logins or TLS
  storage: {size: 100Gi, className: premium-rwo}
  resources:
    requests: {cpu: "1", memory: 4Gi}
    limits: {memory: 4Gi}
  spreadOver: [topology.kubernetes.io/zone, kubernetes.io/hostname]
