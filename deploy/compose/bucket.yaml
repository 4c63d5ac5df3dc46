# One node with a bucket in an S3 server, SeaweedFS: docker compose -f deploy/compose/bucket.yaml up
#
#   programs on this machine       localhost:9092, and localhost:9192 for Klamm's own clients
#   programs in other containers   klamm:29092, and klamm:9192 for Klamm's own clients
#
# Only the node can reach the S3 server, over TLS and with keys that are drawn at the first start. For a bucket elsewhere,
# keep the service `klamm`, change its variables, and mount your own file of keys.
x-klamm: &klamm
  image: ${KLAMM_IMAGE:-klamm}
  build:
    context: ../..
    dockerfile: deploy/image/Dockerfile

services:
  # Makes the keys and the server's certificate, and ends.
  secrets:
    <<: *klamm
    command:
      - sh
      - -ec
      - |
        umask 077
        test -s /secrets/keys/keys || python -c 'from secrets import token_hex as random
        print(f"AWS_ACCESS_KEY_ID={random(10)}\nAWS_SECRET_ACCESS_KEY={random(32)}")' > /secrets/keys/keys
        python -m klamm.deploy.image.certificates volumes --cluster bucket --controllers 1 --folder /secrets 1@s3
        cp /secrets/1/ca.pem /secrets/keys/
        cp -p /secrets/1/node.pem /secrets/1/s3.pem
        chown -R 1000 /secrets/keys /secrets/objects
    user: root # new volumes belong to root
    network_mode: none
    healthcheck:
      disable: true
    volumes:
      - authority:/secrets/authority
      - s3-certificate:/secrets/1
      - keys:/secrets/keys
      - objects:/secrets/objects

  s3:
    image: chrislusf/seaweedfs:4.18
    # Without keys, SeaweedFS would let everybody in. Its other parts ask for none, so they listen on loopback.
    entrypoint:
      - sh
      - -ec
      - |
        set -a
        . /etc/bucket/keys
        exec weed -logtostderr server -dir=/data -ip=127.0.0.1 -master.peers=none -master.telemetry=false \
          -master.volumeSizeLimitMB=1024 -volume.max=0 -s3 -s3.ip.bind=0.0.0.0 -s3.port.iceberg=0 \
          -s3.cert.file=/etc/s3/s3.pem -s3.key.file=/etc/s3/s3.pem
    environment:
      WEED_MASTER_VOLUME_GROWTH_COPY_1: 1 # with more, one of the first puts can take 13 seconds
    user: "1000"
    depends_on:
      secrets:
        condition: service_completed_successfully
    networks: [bucket]
    volumes:
      - objects:/data
      - keys:/etc/bucket:ro
      - s3-certificate:/etc/s3:ro
    restart: unless-stopped

  klamm:
    <<: *klamm
    hostname: klamm
    environment:
      KAFKA_REMOTE_LOG_STORAGE_URL: s3://klamm # SeaweedFS creates it at the first put
      KAFKA_REMOTE_LOG_STORAGE_ENDPOINT: https://s3:8333
      KAFKA_REMOTE_LOG_STORAGE_CREDENTIALS_LOCATION: /etc/bucket/keys
      KAFKA_REMOTE_LOG_STORAGE_SSL_TRUSTSTORE_LOCATION: /etc/bucket/ca.pem
    depends_on: [s3]
    networks: [default, bucket]
    # Only this machine can connect. Clients need no login, so think before you publish the ports to others.
    ports:
      - 127.0.0.1:9092:9092
      - 127.0.0.1:9192:9192
      - 127.0.0.1:9404:9404
    volumes:
      - data:/var/lib/kafka/data
      - keys:/etc/bucket:ro
    stop_grace_period: 90s
    restart: unless-stopped

networks:
  bucket:
    internal: true

volumes:
  authority:
  s3-certificate:
  keys:
  objects:
  data:
