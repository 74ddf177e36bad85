# Build it at the top of the checkout: docker build -f client/examples/kubernetes/Dockerfile .
FROM debian:trixie-slim
RUN apt-get update && apt-get install -y -q --no-install-recommends \
    python3-grpcio python3-protobuf protobuf-compiler protobuf-compiler-grpc
WORKDIR /app
COPY proto/kvd/v1/kv.proto client/examples/kubernetes/greeter.py ./
RUN protoc --python_out=. --grpc_out=. --plugin=protoc-gen-grpc=/usr/bin/grpc_python_plugin kv.proto
USER 65532
STOPSIGNAL SIGINT
CMD ["python3", "-u", "greeter.py"]
