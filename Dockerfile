# Builds an image that contains only kvd, kvctl and the libraries that they need. The name is the one
# that the Helm chart uses by default:
#   docker build -t kvd:0.5.0 .   or   podman build -t docker.io/library/kvd:0.5.0 .
# A second image is a drop-in replacement for etcd's, with the same program names and layout:
#   docker build --target as-etcd -t localhost/kvd/etcd:3.7.3-kvd.0.5.0 .
FROM debian:trixie-slim AS build
COPY packaging/build-packages.txt packaging/build-requirements.txt /
# The image gets its libraries from this stage, so they need their security updates.
RUN export DEBIAN_FRONTEND=noninteractive && apt-get update && apt-get upgrade -y -q && \
    xargs apt-get install -y -q --no-install-recommends </build-packages.txt
RUN python3 -m venv /opt/cmake && /opt/cmake/bin/pip install --quiet -r /build-requirements.txt && \
    ln -s /opt/cmake/bin/cmake /usr/local/bin
WORKDIR /source
COPY CMakeLists.txt CMakePresets.json LICENSE ./
COPY base base
COPY proto proto
COPY storage storage
COPY server server
COPY client client
# For --version: --build-arg KVD_COMMIT=$(git rev-parse --short=12 HEAD)
ARG KVD_COMMIT
RUN cmake --preset release -DCMAKE_CXX_COMPILER=clang++-19 && \
    cmake --build --preset release --target kvd kvctl && \
    cmake --install build/release --component programs
COPY packaging/image.py packaging/libraries.py packaging/
RUN python3 packaging/image.py root /usr/local/bin /image && \
    python3 packaging/image.py etcd-root /usr/local/bin /image-as-etcd

FROM scratch AS as-etcd
LABEL org.opencontainers.image.title="kvd" \
      org.opencontainers.image.description="kvd under the names etcd, etcdctl and etcdutl" \
      org.opencontainers.image.licenses="Apache-2.0"
COPY --from=build /image-as-etcd /
USER 0
WORKDIR /var/lib/etcd
ENV PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin
EXPOSE 2379 2380
CMD ["/usr/local/bin/etcd"]

# The last stage is the default.
FROM scratch
LABEL org.opencontainers.image.title="kvd" \
      org.opencontainers.image.description="A replicated key-value store that speaks the etcd v3 API" \
      org.opencontainers.image.licenses="Apache-2.0"
COPY --from=build /image /
# Numeric, because Kubernetes cannot verify runAsNonRoot for a user name.
USER 65532:65532
WORKDIR /
ENV PATH=/usr/bin
STOPSIGNAL SIGTERM
EXPOSE 2379 2380 2381
VOLUME /var/lib/kvd
ENTRYPOINT ["/usr/bin/kvd"]
# By default, run a single member that clients reach through the published port 2379.
CMD ["--data-dir=/var/lib/kvd", "--listen-client-urls=http://0.0.0.0:2379", \
     "--advertise-client-urls=http://localhost:2379"]
