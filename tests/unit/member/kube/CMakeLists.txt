kv_test(kube_test LABEL unit
  SRCS kube_test.cc service_names_test.cc DEPS kv_member_kube kv_replica OpenSSL::SSL)
