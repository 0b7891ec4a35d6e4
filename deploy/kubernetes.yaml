# Three nodes without logins, each a broker and a controller. They need CLUSTER_ID in the ConfigMap "rafka".
apiVersion: v1
kind: Service
metadata:
  name: rafka
spec:
  clusterIP: None
  publishNotReadyAddresses: true  # no node is ready before the controllers have found one another
  selector: {app: rafka}
  ports:
    - {name: clients, port: 9092}
    - {name: controller, port: 9093}
    - {name: metrics, port: 9644}
---
# The address for clients. Unlike the Service above, it leads only to ready pods.
apiVersion: v1
kind: Service
metadata:
  name: rafka-bootstrap
spec:
  selector: {app: rafka}
  ports:
    - {name: clients, port: 9092}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: rafka
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app: rafka}
---
# Authentication is off here: only this namespace reaches the brokers, and only the nodes reach the controllers.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: rafka
spec:
  podSelector:
    matchLabels: {app: rafka}
  ingress:
    - from: [{podSelector: {}}]
      ports: [{port: 9092}, {port: 9644}]
    - from: [{podSelector: {matchLabels: {app: rafka}}}]
      ports: [{port: 9093}]
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: rafka
spec:
  serviceName: rafka
  replicas: 3
  podManagementPolicy: Parallel
  updateStrategy: {type: OnDelete}  # a ready pod may still be catching up: restart by `rafka health --wait`
  selector:
    matchLabels: {app: rafka}
  template:
    metadata:
      labels: {app: rafka}
    spec:
      enableServiceLinks: false  # a Service named kafka would add KAFKA_PORT and the like to the environment
      terminationGracePeriodSeconds: 120
      securityContext:
        runAsNonRoot: true
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {app: rafka}
      containers:
        - name: rafka
          image: registry.example/rafka:0.6.0
          command:
            - sh
            - -ec
            - |
              trap 'exit 143' TERM  # the kernel drops a signal for process 1 that has no handler
              export KAFKA_NODE_ID="${POD##*-}"
              config="--config /etc/rafka/image.properties --config env:"
              [ "$KAFKA_NODE_ID" -lt 3 ] || rafka format $config --ignore-formatted --no-initial-controllers
              exec rafka run $config
          envFrom:
            - configMapRef: {name: rafka}
            - secretRef: {name: rafka-metrics, optional: true}   # KAFKA_METRICS_PASSWORD; the probes need none
          env:
            - {name: POD, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            - {name: NAMESPACE, valueFrom: {fieldRef: {fieldPath: metadata.namespace}}}
            - {name: KAFKA_PROCESS_ROLES, value: "broker,controller"}
            - {name: KAFKA_LISTENERS, value: "PLAINTEXT://:9092,CONTROLLER://:9093"}
            - name: KAFKA_ADVERTISED_LISTENERS
              value: PLAINTEXT://$(POD).rafka.$(NAMESPACE).svc:9092,CONTROLLER://$(POD).rafka:9093
            - {name: KAFKA_CONTROLLER_LISTENER_NAMES, value: CONTROLLER}
            - name: KAFKA_CONTROLLER_QUORUM_BOOTSTRAP_SERVERS
              value: rafka-0.rafka:9093,rafka-1.rafka:9093,rafka-2.rafka:9093
            - name: KAFKA_INITIAL_CONTROLLERS  # they form a cluster only if all of them are empty
              value: 0@rafka-0.rafka:9093:-,1@rafka-1.rafka:9093:-,2@rafka-2.rafka:9093:-
            - {name: KAFKA_DEFAULT_REPLICATION_FACTOR, value: "3"}
            - {name: KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR, value: "3"}
            - {name: KAFKA_MIN_INSYNC_REPLICAS, value: "2"}
          readinessProbe:
            httpGet: {path: /readyz/in-sync, port: 9644}  # so a drain waits until this pod has caught up
            periodSeconds: 5
          startupProbe:
            httpGet: {path: /healthz, port: 9644}
            periodSeconds: 2
            timeoutSeconds: 5
            failureThreshold: 900
          livenessProbe:
            httpGet: {path: /healthz, port: 9644}
            timeoutSeconds: 5
            failureThreshold: 6
          resources:
            requests: {cpu: "1", memory: 512Mi}
          securityContext:
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /var/lib/rafka}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 20Gi}
