apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: klamm
  labels:
    app.kubernetes.io/name: klamm
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: klamm
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: klamm
  labels:
    app.kubernetes.io/name: klamm
spec:
  serviceName: klamm-nodes
  # The first three are also controllers. You can add more, which are brokers alone.
  replicas: 3
  # All at once, because a controller needs the others to become ready.
  podManagementPolicy: Parallel
  # An upgrade waits this long after each pod, because DNS may still give out the pod's old address.
  minReadySeconds: 30
  selector:
    matchLabels:
      app.kubernetes.io/name: klamm
  template:
    metadata:
      labels:
        app.kubernetes.io/name: klamm
      annotations:
        kubectl.kubernetes.io/default-container: klamm
    spec:
      serviceAccountName: klamm
      automountServiceAccountToken: false
      enableServiceLinks: false
      # After the preStop hook, a node has at least 90 seconds to hand its partitions over.
      terminationGracePeriodSeconds: 300
      securityContext:
        runAsNonRoot: true
        fsGroup: 1000
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile:
          type: RuntimeDefault
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels:
                  app.kubernetes.io/name: klamm
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: klamm
      initContainers:
        # Gives the node its key and certificate. The node never sees the authority's key.
        - name: certificate
          image: klamm
          imagePullPolicy: IfNotPresent
          command: [python, -m, klamm.deploy.image.certificates, pod]
          args:
            - --cluster=klamm
            - --controllers=0,1,2
            - --folder=/etc/kafka/node
            - --secret=klamm-authority
            - --service=klamm-nodes
            - --bootstrap-service=klamm
            - $(POD_NAME)
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
          resources:
            requests:
              cpu: 500m
              memory: 1Gi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          volumeMounts:
            - name: certificate
              mountPath: /etc/kafka/node
            - name: account
              mountPath: /var/run/secrets/kubernetes.io/serviceaccount
              readOnly: true
      containers:
        - name: klamm
          image: klamm
          imagePullPolicy: IfNotPresent
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            - name: POD_NAMESPACE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.namespace
            # The replicas of a partition are spread over zones. Kubernetes 1.35 and newer give pods the label of their zone.
            - name: KAFKA_BROKER_RACK
              valueFrom:
                fieldRef:
                  fieldPath: metadata.labels['topology.kubernetes.io/zone']
            - name: KLAMM_SIDECAR
              value: /run/sidecar/socket
            - name: CLUSTER_ID
              value: klamm
            # The id of a node is the number of its pod.
            - name: KAFKA_CONTROLLER_QUORUM_VOTERS
              value: 0@klamm-0.klamm-nodes:9292,1@klamm-1.klamm-nodes:9292,2@klamm-2.klamm-nodes:9292
            - name: KAFKA_LISTENERS
              value: KAFKA://0.0.0.0:9092,GRPC://0.0.0.0:9192,NODES://0.0.0.0:9392,CONTROLLER://:9292
            - name: KAFKA_ADVERTISED_LISTENERS
              value: >-
                KAFKA://$(POD_NAME).klamm-nodes.$(POD_NAMESPACE).svc:9092,
                GRPC://$(POD_NAME).klamm-nodes.$(POD_NAMESPACE).svc:9192,
                NODES://$(POD_NAME).klamm-nodes:9392
            - name: KAFKA_LISTENER_NAME_NODES_SSL_KEYSTORE_LOCATION
              value: /etc/kafka/node/node.pem
            - name: KAFKA_LISTENER_NAME_NODES_SSL_TRUSTSTORE_LOCATION
              value: /etc/kafka/node/ca.pem
            # A misspelled name must not create a topic.
            - name: KAFKA_AUTO_CREATE_TOPICS_ENABLE
              value: "false"
            - name: KAFKA_DEFAULT_REPLICATION_FACTOR
              value: "3"
            - name: KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR
              value: "3"
            - name: KAFKA_TRANSACTION_STATE_LOG_REPLICATION_FACTOR
              value: "3"
          ports:
            - name: kafka
              containerPort: 9092
            - name: grpc
              containerPort: 9192
            - name: controller
              containerPort: 9292
            - name: nodes
              containerPort: 9392
            - name: http
              containerPort: 9404
          # An upgrade ignores the disruption budget, so the node keeps serving while another one is away.
          lifecycle:
            preStop:
              exec:
                command: [python, -m, klamm.deploy.image.before_stop, "210"]
          # None of the probes that end a pod ask for the state of the cluster: one lost quorum would restart everything.
          startupProbe:
            httpGet:
              path: /healthz
              port: http
            periodSeconds: 2
            failureThreshold: 1800 # an hour: after a crash, a node first checks its logs
          livenessProbe:
            httpGet:
              path: /healthz
              port: http
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet:
              path: /readyz
              port: http
            periodSeconds: 5
            timeoutSeconds: 5
          resources:
            requests:
              cpu: 500m
              memory: 1Gi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          volumeMounts:
            - name: data
              mountPath: /var/lib/kafka/data
            - name: sidecar
              mountPath: /run/sidecar
              readOnly: true
            - name: certificate
              mountPath: /etc/kafka/node
              readOnly: true
        # Records that the cluster has formed, so that the loss of all volumes is not taken for a first start.
        - name: sidecar
          image: klamm
          imagePullPolicy: IfNotPresent
          command: [python, -m, klamm.deploy.image.sidecar]
          args:
            - --socket=/run/sidecar/socket
            - --config-map=klamm-formed
            - --controller-count=3
            - $(POD_NAME)
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
          resources:
            requests:
              cpu: 50m
              memory: 32Mi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          volumeMounts:
            - name: sidecar
              mountPath: /run/sidecar
            - name: account
              mountPath: /var/run/secrets/kubernetes.io/serviceaccount
              readOnly: true
      volumes:
        - name: sidecar
          emptyDir:
            medium: Memory
        - name: certificate
          emptyDir:
            medium: Memory
        - name: account
          projected:
            sources:
              - serviceAccountToken:
                  path: token
                  expirationSeconds: 600
              - configMap:
                  name: kube-root-ca.crt
              - downwardAPI:
                  items:
                    - path: namespace
                      fieldRef:
                        fieldPath: metadata.namespace
  volumeClaimTemplates:
    # Kubernetes would add the version and the kind, and Argo CD would report that as a difference.
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests:
            storage: 20Gi
