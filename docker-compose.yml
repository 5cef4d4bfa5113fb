# Five nodes and a gateway on a private network. They need DYNAMOKV_SECRET in the file .env beside this one.
# HTTP (8080), the Redis protocol (6379) and the console (7080) are published on localhost only.
# ${DYNAMOKV_HTTP_PORT}, ${DYNAMOKV_REDIS_PORT} and ${DYNAMOKV_CONSOLE_PORT} change these ports.
# ${DYNAMOKV_IMAGE} names another image.
#
# Each node has its own volume. `docker compose down` keeps the data; `down --volumes` deletes it.
# See docs/guides/containers.md for the first steps, backups, upgrades and further nodes.

# These take their values from .env. The commands in the containers use the secret too.
x-security: &security
  DYNAMOKV_SECRET:
  DYNAMOKV_INSECURE:
  DYNAMOKV_TLS_NODES:
  DYNAMOKV_TLS_CLIENTS:

x-node: &node
  image: ${DYNAMOKV_IMAGE:-dynamokv}
  environment: &environment
    <<: *security
    # The first seed creates the cluster if none exists.
    DYNAMOKV_BOOTSTRAP: "true"
    DYNAMOKV_SEEDS: first:7070,second:7070,third:7070
    # A node that has lost its volume replaces the member that it was, and fetches the data again.
    DYNAMOKV_REPLACE: former-self
    # For commands in the container.
    DYNAMOKV_NODES: 127.0.0.1:7070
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
      # The name by which other containers know it, for its certificate.
      DYNAMOKV_GATEWAY_ALLOWED_HOSTS: gateway
      DYNAMOKV_GATEWAY_SECRET: ${DYNAMOKV_SECRET:-}
      DYNAMOKV_GATEWAY_INSECURE: ${DYNAMOKV_INSECURE:-}
      DYNAMOKV_GATEWAY_TLS_NODES: ${DYNAMOKV_TLS_NODES:-}
      DYNAMOKV_GATEWAY_TLS_CLIENTS: ${DYNAMOKV_TLS_CLIENTS:-}
      # For the health check.
      DYNAMOKV_SECRET:
    # A gateway has no node status, so check that a request through it succeeds.
    healthcheck:
      test: [CMD, /usr/local/bin/dynamokv, keys, --limit, "1", --wait-ms, "2000"]
    networks: [cluster]
    ports:
      - "127.0.0.1:${DYNAMOKV_HTTP_PORT:-8080}:8080"
      - "127.0.0.1:${DYNAMOKV_REDIS_PORT:-6379}:6379"
    restart: unless-stopped

  # `docker compose run --rm backup` makes a backup. Any arguments go to `dynamokv backup`.
  backup:
    image: ${DYNAMOKV_IMAGE:-dynamokv}
    profiles: [backup]
    entrypoint: [/usr/local/bin/dynamokv, backup]
    command: [create, --to, /data, --verify]
    environment:
      DYNAMOKV_NODES: first:7070,second:7070,third:7070
      DYNAMOKV_SECRET:
    # A folder of the host outlives `down --volumes`. Docker creates it for root.
    volumes: ["${BACKUP_FOLDER:-./backups}:/data"]
    user: "0:0"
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
