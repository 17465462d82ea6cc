#!/bin/sh
# Generates the typed stubs into thermocline/v1. Needs the packages of requirements.txt.
set -eu
cd "$(dirname "$0")"
python3 -m grpc_tools.protoc -I ../../../node/proto/proto \
    --python_out=. --grpc_python_out=. --mypy_out=quiet:. --mypy_grpc_out=quiet:. thermocline/v1/kv.proto
