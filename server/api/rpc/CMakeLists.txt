# Between the transport and the services: encoded bytes become messages, a call becomes a function.
kv_module(rpc SRCS errors.cc json_gateway.cc wire.cc DEPS kv_http kv_replica kv_proto)
