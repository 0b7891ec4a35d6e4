# For Amazon EKS. NOT RUN THERE: only a local API server has checked these values.
# It needs the EBS CSI driver, and a StorageClass gp3 of your own with volumeBindingMode: WaitForFirstConsumer.
image:
  repository: 123456789012.dkr.ecr.eu-west-1.amazonaws.com/rafka
operator: {enabled: false}
cluster:
  enabled: true  # a plain cluster, without logins or TLS
  storage: {size: 100Gi, className: gp3}
  resources:
    requests: {cpu: "1", memory: 4Gi}
    limits: {memory: 4Gi}
  spreadOver: [topology.kubernetes.io/zone, kubernetes.io/hostname]
