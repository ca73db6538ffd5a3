# The image contains only the static binary, and runs as an unprivileged user.
# `make image` builds the binary and the image. To do it by hand:
#
#     make build && docker build -f ops/deploy/Dockerfile -t pairdb-coordinator .
#
# It needs no registry, and buildah can build it, too. The binary contains Mozilla's certificate
# authorities, for S3 and other stores with public certificates. Those that are mounted at
# /etc/ssl/certs replace them.
FROM scratch

COPY coordinator /coordinator
# An empty data directory, owned by the user below, so that volumes mounted there
# are writable.
COPY --chown=65532:65532 ops/deploy/data /var/lib/pairdb

USER 65532:65532
VOLUME /var/lib/pairdb
# gRPC of coordinators, gRPC of storage nodes, health and metrics.
EXPOSE 50051 7000 9090

# Set COORDINATOR_OPS if the ops port differs, and COORDINATOR_CA too if it has TLS.
HEALTHCHECK --interval=10s --timeout=5s --start-period=30s --retries=3 \
    CMD ["/coordinator", "health", "-live", "-quiet"]

STOPSIGNAL SIGTERM
ENTRYPOINT ["/coordinator"]
CMD ["-config", "/etc/pairdb/coordinator.hcl"]
