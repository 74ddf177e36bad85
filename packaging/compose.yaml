# Three members on one machine, for trying out kvd. They are only reachable from localhost. See docs/operate/install.md.
x-member: &member
  image: docker.io/library/kvd:0.5.0
  pull_policy: never
  restart: unless-stopped
  command: ["--join=kvd1,kvd2,kvd3", "--data-dir=/var/lib/kvd"]

services:
  kvd1:
    <<: *member
    build: ..  # Compose builds the image if it is missing. The other members use it too.
    hostname: kvd1
    environment: {KVD_ADVERTISE_CLIENT_URLS: "http://127.0.0.1:2379"}
    ports: ["127.0.0.1:2379:2379"]
    volumes: ["kvd1:/var/lib/kvd"]
  kvd2:
    <<: *member
    hostname: kvd2
    environment: {KVD_ADVERTISE_CLIENT_URLS: "http://127.0.0.1:22379"}
    ports: ["127.0.0.1:22379:2379"]
    volumes: ["kvd2:/var/lib/kvd"]
  kvd3:
    <<: *member
    hostname: kvd3
    environment: {KVD_ADVERTISE_CLIENT_URLS: "http://127.0.0.1:32379"}
    ports: ["127.0.0.1:32379:2379"]
    volumes: ["kvd3:/var/lib/kvd"]

volumes:
  kvd1:
  kvd2:
  kvd3:
