# The network between members. kv_peers has the protocol, and kv_peer_sockets the sockets.
kv_module(peers
  SRCS calls.cc connection.cc exchange.cc grpc_stream.cc peer_network.cc peer_port.cc snapshots.cc
  DEPS kv_replica kv_http2 kv_client_memory kv_base kv_proto)
kv_module(peer_sockets
  SRCS tcp_transport.cc
  DEPS kv_peers kv_http PkgConfig::cares)
