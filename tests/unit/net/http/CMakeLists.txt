kv_test(client_memory_test LABEL unit SRCS client_memory_test.cc DEPS kv_net_http)
kv_test_library(http2_client SRCS http2_client.cc DEPS kv_net_http)
kv_test(http_test LABEL unit SRCS http1_parser_test.cc http2_server_test.cc DEPS kv_api_rpc kv_http2_client)
