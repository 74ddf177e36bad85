# Between the transport and the services: encoded bytes become messages, a call becomes a function.
kv_module(rpc SRCS json_gateway.cc json_paths.cc wire.cc DEPS kv_http kv_proto)
