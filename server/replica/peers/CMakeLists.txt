# The network between members.
kv_module(replica_peers
  SRCS calls.cc connection.cc exchange.cc grpc_stream.cc peer_network.cc peer_port.cc snapshots.cc tcp_transport.cc
  DEPS kv_replica kv_net_http kv_net_tls kv_base kv_base_runtime kv_proto PkgConfig::cares spdlog::spdlog)
