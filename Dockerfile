# A node, the gateway and the command line in one small image: `docker build -t dynamokv .`
#
# BUILD_IMAGE compiles. BASE_IMAGE is what the binary runs on: it needs libc and libstdc++, no shell.
# To compile nothing, name an image in BINARIES that has /out as `build` leaves it (needs BuildKit).
ARG BUILD_IMAGE=rust:1.100-bookworm
ARG BASE_IMAGE=gcr.io/distroless/cc-debian12
ARG BINARIES=build

FROM ${BUILD_IMAGE} AS build
WORKDIR /src
COPY . .
RUN ./scripts/setup.sh \
    && cargo build --release --locked -p dynamokv-cli \
    && install -d -m 1777 /out/image/data \
    && cp target/release/dynamokv /out/dynamokv

FROM ${BINARIES} AS binaries

FROM ${BASE_IMAGE}
COPY --from=binaries /out/dynamokv /usr/local/bin/dynamokv
# A new volume takes its mode from /data, which any user id may write. COPY keeps the mode only of
# folders below its source.
COPY --from=binaries --chown=65532:65532 /out/image /
USER 65532:65532
# Other machines can reach these ports, so a node needs DYNAMOKV_SECRET, or DYNAMOKV_INSECURE=true.
ENV DYNAMOKV_LISTEN=0.0.0.0:7070 \
    DYNAMOKV_ADMIN_LISTEN=0.0.0.0:9100 \
    DYNAMOKV_DATA_DIR=/data
VOLUME /data
# The console (7080) and the Redis port (6379) are off until DYNAMOKV_CONSOLE_LISTEN and DYNAMOKV_REDIS_LISTEN name them.
EXPOSE 6379 7070 7080 9100
STOPSIGNAL SIGTERM
# The verdict of /readyz. The image has no HTTP client.
HEALTHCHECK --interval=5s --timeout=3s --start-period=30s --retries=3 \
    CMD ["/usr/local/bin/dynamokv", "status", "--check=serving", "--node", "127.0.0.1:7070", "--wait-ms", "2000"]
ENTRYPOINT ["/usr/local/bin/dynamokv"]
CMD ["serve"]
