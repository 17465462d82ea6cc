# The image of the node, the operator and thermoctl: `docker build -t thermocline/thermocline:0.1.0 .`
#
# Without Docker `make image` writes one with the same files: scripts/image-files chooses them for both.
FROM rust:1.95-bookworm AS builder
RUN apt-get update && apt-get install -y --no-install-recommends clang libclang-dev && rm -rf /var/lib/apt/lists/*
WORKDIR /source
COPY . .
# What the nodes say they are; by default the version of the sources.
ARG VERSION
RUN ${VERSION:+env THERMOCLINE_VERSION="$VERSION"} cargo build --locked --release --package thermocline-node --package thermocline-operator --package thermoctl
RUN PROGRAMS=target/release scripts/image-files /image

FROM scratch
COPY --from=builder /image /
USER 65532:65532
ENV PATH=/bin
