# One node, which is all that development needs: docker compose -f deploy/compose/one-node.yaml up
#
#   programs on this machine       localhost:9092, and localhost:9192 for Klamm's own clients
#   programs in other containers   klamm:29092, and klamm:9192 for Klamm's own clients
#   the schema registry            http://localhost:8081, or http://klamm:8081
#   metrics and health             http://localhost:9404/metrics, /readyz
services:
  klamm:
    image: ${KLAMM_IMAGE:-klamm}
    build:
      context: ../..
      dockerfile: deploy/image/Dockerfile
    hostname: klamm # the address that programs in other containers are told
    environment:
      KLAMM_REGISTRY: "true"
    # Only this machine can connect. Clients need no login, so think before you publish the ports to others.
    ports:
      - 127.0.0.1:9092:9092
      - 127.0.0.1:9192:9192
      - 127.0.0.1:9404:9404
      - 127.0.0.1:8081:8081 # the schema registry
    volumes:
      - data:/var/lib/kafka/data
    stop_grace_period: 90s
    restart: unless-stopped

  # The address of the console is in its log, with a token: docker compose -f deploy/compose/one-node.yaml logs console
  console:
    image: ${KLAMM_IMAGE:-klamm}
    command: klamm console --host 0.0.0.0 --bootstrap-servers klamm:9192 --registry-url http://klamm:8081
    ports:
      - 127.0.0.1:8080:8080
    depends_on:
      klamm:
        condition: service_healthy
    healthcheck:
      disable: true
    restart: unless-stopped

volumes:
  data:
