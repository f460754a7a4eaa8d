# From the root of the repository:
#   docker build -f deploy/docker/Dockerfile --build-arg ANNALS_COMMIT="$(git rev-parse --short=12 HEAD)" -t annals/annals:0.3.0 .

# Contains the C++ runtime, which RocksDB needs, and no executables other than ours.
ARG RUNTIME=gcr.io/distroless/cc-debian12:nonroot

FROM rust:1.100-bookworm AS build
# The RocksDB bindings are generated with libclang. Any version in this Debian release works.
# hadolint ignore=DL3008
RUN apt-get update && apt-get install -y --no-install-recommends libclang-dev && rm -rf /var/lib/apt/lists/*
WORKDIR /src
COPY . .
ARG ANNALS_COMMIT=unknown
# Enables hardware-accelerated checksums: see scripts/native-libraries.
RUN CXXFLAGS_x86_64_unknown_linux_gnu="-msse4.2 -mpclmul" cargo build --locked --release -p annals -p annals-connect \
    && cargo build --locked --release --manifest-path sql/Cargo.toml --target-dir target \
    && mkdir -p /out/bin /out/data \
    && strip -o /out/bin/annals target/release/annals \
    && strip -o /out/bin/annals-connect target/release/annals-connect \
    && strip -o /out/bin/annals-sql target/release/annals-sql

# Set RUNTIME to choose the base image. CI builds its own from Debian packages.
# checkov:skip=CKV_DOCKER_7:the tag is where RUNTIME is set
# hadolint ignore=DL3006
FROM ${RUNTIME}
LABEL org.opencontainers.image.title="Annals" \
      org.opencontainers.image.description="A replicated event log that KurrentDB clients use unchanged" \
      org.opencontainers.image.licenses="Apache-2.0" \
      org.opencontainers.image.source="https://github.com/annals-db/annals"
COPY --from=build --chmod=0755 /out/bin/ /usr/local/bin/
# A new volume inherits the owner of the directory on which it is mounted.
COPY --from=build --chown=65532:65532 /out/data /var/lib/annals
USER 65532:65532
EXPOSE 2113
VOLUME /var/lib/annals
# No HEALTHCHECK: Kubernetes has its own, and deploy/compose calls `annals node check --local`.
ENTRYPOINT ["/usr/local/bin/annals"]
CMD ["serve"]
