# Five nodes and a gateway on a network of their own: `docker compose up --build`.
# This machine alone reaches HTTP at port 8080, the Redis protocol at 6379, and the console at 7080.
#
# Each node is a service with a volume of its own: `docker compose down` and `up` keep all data, `down --volumes` deletes it.
# docs/reference/deployment.md says how more nodes come in and how one is taken out.
#
# The first of the seeds founds the cluster, once, when no other knows one. A node that has lost its volume joins again.
x-node: &node
  image: ${DYNAMOKV_IMAGE:-dynamokv}
  environment: &environment
    DYNAMOKV_BOOTSTRAP: "true"
    DYNAMOKV_SEEDS: first:7070,second:7070,third:7070
    # Only the containers of this file reach the nodes. docs/reference/security.md says how to add certificates.
    DYNAMOKV_INSECURE: "true"
  networks: [cluster]
  # Docker's ten seconds may be too short for a node to end its requests and sync.
  stop_grace_period: 60s
  restart: unless-stopped

services:
  first:
    <<: *node
    build: .
    hostname: first
    environment: {<<: *environment, DYNAMOKV_NAME: first, DYNAMOKV_CONSOLE_LISTEN: "0.0.0.0:7080"}
    volumes: ["first:/data"]
    ports:
      - "127.0.0.1:${DYNAMOKV_CONSOLE_PORT:-7080}:7080"

  second:
    <<: *node
    hostname: second
    environment: {<<: *environment, DYNAMOKV_NAME: second}
    volumes: ["second:/data"]

  third:
    <<: *node
    hostname: third
    environment: {<<: *environment, DYNAMOKV_NAME: third}
    volumes: ["third:/data"]

  fourth:
    <<: *node
    hostname: fourth
    environment: {<<: *environment, DYNAMOKV_NAME: fourth}
    volumes: ["fourth:/data"]

  fifth:
    <<: *node
    hostname: fifth
    environment: {<<: *environment, DYNAMOKV_NAME: fifth}
    volumes: ["fifth:/data"]

  gateway:
    image: ${DYNAMOKV_IMAGE:-dynamokv}
    command: [gateway]
    environment:
      DYNAMOKV_GATEWAY_HTTP_LISTEN: 0.0.0.0:8080
      DYNAMOKV_GATEWAY_GRPC_LISTEN: 0.0.0.0:7070
      DYNAMOKV_GATEWAY_REDIS_LISTEN: 0.0.0.0:6379
      DYNAMOKV_GATEWAY_ADMIN_LISTEN: 0.0.0.0:9100
      DYNAMOKV_GATEWAY_SEEDS: first:7070,second:7070,third:7070
      # Beside localhost. A web page could otherwise reach the published port under a name of its own.
      DYNAMOKV_GATEWAY_ALLOWED_HOSTS: gateway
    # It is no node: that the cluster answers through it is what can be asked of it.
    # With TLS the check needs DYNAMOKV_TLS_CERT, as docs/reference/deployment.md shows.
    healthcheck:
      test: [CMD, /usr/local/bin/dynamokv, keys, --limit, "1", --wait-ms, "2000"]
    networks: [cluster]
    ports:
      - "127.0.0.1:${DYNAMOKV_HTTP_PORT:-8080}:8080"
      - "127.0.0.1:${DYNAMOKV_REDIS_PORT:-6379}:6379"
    restart: unless-stopped

  # `docker compose run --rm backup` makes one; further words are another command of `dynamokv backup`.
  backup:
    image: ${DYNAMOKV_IMAGE:-dynamokv}
    profiles: [backup]
    entrypoint: [/usr/local/bin/dynamokv, backup]
    command: [create, --to, /data, --verify]
    environment:
      DYNAMOKV_NODES: first:7070,second:7070,third:7070
    volumes: ["backups:/data"]
    healthcheck: {disable: true}
    networks: [cluster]

networks:
  cluster: {}

volumes:
  first: {}
  second: {}
  third: {}
  fourth: {}
  fifth: {}
  backups: {}
