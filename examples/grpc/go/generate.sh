#!/bin/sh
# Generates the stubs into kvpb, with the plugins that go.mod pins. Needs protoc on PATH, or its path in PROTOC.
set -eu
cd "$(dirname "$0")"
plugins=$(mktemp -d)
trap 'rm -rf "$plugins"' EXIT
GOBIN=$plugins go install tool

# kv.proto has no go_package option, so the M option names the package.
module=thermocline.dev/examples/grpc
options=module=$module,Mthermocline/v1/kv.proto=$module/kvpb
PATH=$plugins:$PATH "${PROTOC:-protoc}" -I ../../../node/proto/proto \
    --go_out=. --go_opt="$options" --go-grpc_out=. --go-grpc_opt="$options" thermocline/v1/kv.proto
