# Image with the node, the operator and thermoctl. Build it with buildah, or with:
#
#   docker build -t "thermocline/thermocline:$(scripts/version)" .
#
# `make image` builds an image with the same files without Docker. Both use scripts/image-files to select the files.
ARG BUILDER_IMAGE=rust:1.100-bookworm
FROM ${BUILDER_IMAGE} AS builder
RUN apt-get update && apt-get install -y --no-install-recommends clang libclang-dev && rm -rf /var/lib/apt/lists/*
WORKDIR /source
COPY . .
# Version that the nodes report. Defaults to the version in the sources.
ARG VERSION
# The cache mount keeps RocksDB's objects between builds.
RUN --mount=type=cache,target=/source/target \
    THERMOCLINE_VERSION="${VERSION:-$(scripts/version)}" \
    cargo build --locked --release --package thermocline-node --package thermocline-operator --package thermoctl && \
    NOTICES=yes PROGRAMS=target/release scripts/image-files /image

FROM scratch
LABEL org.opencontainers.image.title=Thermocline org.opencontainers.image.licenses=Apache-2.0
COPY --from=builder /image /
USER 65532:65532
ENV PATH=/bin
