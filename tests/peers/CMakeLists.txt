kv_test(peer_network_test SRCS grpc_stream_test.cc peer_network_test.cc DEPS kv_peer_sockets LABELS unit)
