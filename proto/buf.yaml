# Checks for the public API in kvd/, which tests/system/docs/protos_test.py runs.
version: v2
lint:
  use: [BASIC]
  ignore: [etcd, grpc, internal, otlp]
breaking:
  use: [FILE]
  ignore: [etcd, grpc, internal, otlp]
