# Build it at the top of the checkout: docker build -f client/examples/kubernetes/Dockerfile .
FROM debian:trixie-slim
RUN apt-get update && apt-get install -y -q --no-install-recommends ca-certificates python3-venv
WORKDIR /app
COPY client/python library
RUN python3 -m venv venv && venv/bin/pip install --no-cache-dir ./library
COPY client/examples/kubernetes/greeter.py .
USER 65532
STOPSIGNAL SIGINT
CMD ["venv/bin/python", "-u", "greeter.py"]
