# Three nodes, each a broker and a controller. Any one of them can fail: docker compose -f deploy/compose/three-nodes.yaml up
#
#   programs on this machine       localhost:9092,localhost:9093,localhost:9094
#   programs in other containers   klamm-1:29092,klamm-2:29092,klamm-3:29092
#   the SDK on this machine        localhost:9192,localhost:9193,localhost:9194, which is its default
#   the SDK in other containers    klamm-1:9192,klamm-2:9192,klamm-3:9192
#   the schema registry            http://localhost:8081, or http://registry:8081
#
# A client must be able to reach the address that a node tells it, so there is a listener for outside and one for inside.
x-node: &node
  image: ${KLAMM_IMAGE:-klamm}
  build: &build
    context: ../..
    dockerfile: deploy/image/Dockerfile
  depends_on:
    certificates:
      condition: service_completed_successfully
  stop_grace_period: 90s
  restart: unless-stopped

x-cluster: &cluster
  CLUSTER_ID: klamm-compose
  KAFKA_CONTROLLER_QUORUM_VOTERS: 1@klamm-1:9292,2@klamm-2:9292,3@klamm-3:9292
  KAFKA_LISTENER_SECURITY_PROTOCOL_MAP: GRPC_EXTERNAL:PLAINTEXT
  KAFKA_DEFAULT_REPLICATION_FACTOR: 3
  KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR: 3
  KAFKA_TRANSACTION_STATE_LOG_REPLICATION_FACTOR: 3
  KAFKA_LISTENER_NAME_NODES_SSL_KEYSTORE_LOCATION: /etc/kafka/node/node.pem
  KAFKA_LISTENER_NAME_NODES_SSL_TRUSTSTORE_LOCATION: /etc/kafka/node/ca.pem
  # The nodes note here that they have had data. So a node that loses its data does not take itself for a new one.
  KLAMM_QUORUM_NOTES: /var/lib/kafka/quorum

services:
  # Gives each node the certificate by which the others know it, and ends. Only this service sees the authority's key.
  certificates:
    image: ${KLAMM_IMAGE:-klamm}
    build: *build
    command: >-
      python -m klamm.deploy.image.certificates volumes --cluster klamm-compose --controllers 1,2,3
      --folder /certificates 1@klamm-1 2@klamm-2 3@klamm-3
    user: root # new volumes belong to root
    network_mode: none
    healthcheck:
      disable: true
    volumes:
      - authority:/certificates/authority
      - certificate-1:/certificates/1
      - certificate-2:/certificates/2
      - certificate-3:/certificates/3

  klamm-1:
    <<: *node
    hostname: klamm-1
    environment:
      <<: *cluster
      KAFKA_NODE_ID: 1
      KAFKA_LISTENERS: KAFKA://:9092,INSIDE://:29092,GRPC_EXTERNAL://:19192,GRPC://:9192,NODES://:9392
      KAFKA_ADVERTISED_LISTENERS: KAFKA://localhost:9092,INSIDE://klamm-1:29092,GRPC_EXTERNAL://localhost:9192,GRPC://klamm-1:9192,NODES://klamm-1:9392
    ports:
      - 127.0.0.1:9092:9092
      - 127.0.0.1:9192:19192
    volumes:
      - data-1:/var/lib/kafka/data
      - certificate-1:/etc/kafka/node:ro
      - quorum:/var/lib/kafka/quorum

  klamm-2:
    <<: *node
    hostname: klamm-2
    environment:
      <<: *cluster
      KAFKA_NODE_ID: 2
      KAFKA_LISTENERS: KAFKA://:9093,INSIDE://:29092,GRPC_EXTERNAL://:19192,GRPC://:9192,NODES://:9392
      KAFKA_ADVERTISED_LISTENERS: KAFKA://localhost:9093,INSIDE://klamm-2:29092,GRPC_EXTERNAL://localhost:9193,GRPC://klamm-2:9192,NODES://klamm-2:9392
    ports:
      - 127.0.0.1:9093:9093
      - 127.0.0.1:9193:19192
    volumes:
      - data-2:/var/lib/kafka/data
      - certificate-2:/etc/kafka/node:ro
      - quorum:/var/lib/kafka/quorum

  klamm-3:
    <<: *node
    hostname: klamm-3
    environment:
      <<: *cluster
      KAFKA_NODE_ID: 3
      KAFKA_LISTENERS: KAFKA://:9094,INSIDE://:29092,GRPC_EXTERNAL://:19192,GRPC://:9192,NODES://:9392
      KAFKA_ADVERTISED_LISTENERS: KAFKA://localhost:9094,INSIDE://klamm-3:29092,GRPC_EXTERNAL://localhost:9194,GRPC://klamm-3:9192,NODES://klamm-3:9392
    ports:
      - 127.0.0.1:9094:9094
      - 127.0.0.1:9194:19192
    volumes:
      - data-3:/var/lib/kafka/data
      - certificate-3:/etc/kafka/node:ro
      - quorum:/var/lib/kafka/quorum

  registry:
    image: ${KLAMM_IMAGE:-klamm}
    environment:
      SCHEMA_REGISTRY_KAFKASTORE_BOOTSTRAP_SERVERS: GRPC://klamm-1:9192,GRPC://klamm-2:9192,GRPC://klamm-3:9192
      SCHEMA_REGISTRY_KAFKASTORE_TOPIC_REPLICATION_FACTOR: 3
    ports:
      - 127.0.0.1:8081:8081
    depends_on:
      klamm-1:
        condition: service_healthy
    restart: unless-stopped

  # The address of the console is in its log, with a token: docker compose -f deploy/compose/three-nodes.yaml logs console
  console:
    image: ${KLAMM_IMAGE:-klamm}
    command: >-
      klamm console --host 0.0.0.0 --bootstrap-servers klamm-1:9192,klamm-2:9192,klamm-3:9192
      --registry-url http://registry:8081
    ports:
      - 127.0.0.1:8080:8080
    depends_on:
      klamm-1:
        condition: service_healthy
    healthcheck:
      disable: true
    restart: unless-stopped

volumes:
  authority:
  certificate-1:
  certificate-2:
  certificate-3:
  data-1:
  data-2:
  data-3:
  quorum:
