# The tools and libraries that build and test kvd on any Linux, without root. `./dev up` uses this file
# if it needs to. By hand: micromamba create -f environment.yml && micromamba activate kvd
name: kvd
channels: [conda-forge, nodefaults]
dependencies:
  - c-ares
  - catch2>=3
  - ccache
  - cli11>=2
  - cmake>=4.4
  - curl>=7.85
  - fmt>=12
  - gxx=16
  - isa-l
  - jemalloc
  - libabseil
  - libboost-devel
  - libgrpc>=1.83
  - libnghttp2
  - libprotobuf
  - libsodium
  - libutf8proc
  - libxcrypt
  - ninja
  - nlohmann_json
  - openssl=3
  - pkg-config
  - prometheus-cpp
  - pugixml
  - python>=3.15
  - rocksdb=11
  - spdlog>=1.17
  - yaml-cpp
  - zlib
  - zstd
  # Only the tests need this. Their Python libraries are in tests/requirements.txt.
  - xz
