# For Azure AKS. NOT RUN THERE: only a local API server has checked these values.
# managed-csi-premium is the class of Premium SSDs.
image:
  repository: myregistry.azurecr.io/rafka
operator: {enabled: false}
cluster:
  enabled: true  # a plain cluster, without logins or TLS
  storage: {size: 128Gi, className: managed-csi-premium}
  resources:
    requests: {cpu: "1", memory: 4Gi}
    limits: {memory: 4Gi}
  spreadOver: [topology.kubernetes.io/zone, kubernetes.io/hostname]
