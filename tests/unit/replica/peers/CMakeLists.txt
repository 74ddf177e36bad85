kv_test(peers_test LABEL unit SRCS grpc_stream_test.cc peer_network_test.cc DEPS kv_replica_peers)
