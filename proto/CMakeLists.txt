# Generates C++ code from the .proto files. Use it with `#include "proto/etcd/rpc.pb.h"`.
set(gen ${PROJECT_BINARY_DIR}/gen/proto)
file(MAKE_DIRECTORY ${gen})
file(GLOB_RECURSE all_protos *.proto)

# Adds the library kv_NAME with the messages of PROTOS, or with their stubs if GRPC is given.
# Generated code gets no warning flags, and its headers are system headers. COLD is as in kv_module.
function(kv_protos NAME)
  cmake_parse_arguments(ARG "COLD;GRPC" "" "PROTOS;DEPS" ${ARGN})
  set(suffix pb)
  set(generator --cpp_out=${gen})
  if(ARG_GRPC)
    set(suffix grpc.pb)
    set(generator --grpc_out=${gen} --plugin=protoc-gen-grpc=$<TARGET_FILE:gRPC::grpc_cpp_plugin>)
  endif()
  add_library(kv_${NAME} STATIC EXCLUDE_FROM_ALL)
  foreach(proto ${ARG_PROTOS})
    set(files ${gen}/${proto}.${suffix}.cc ${gen}/${proto}.${suffix}.h)
    add_custom_command(
      OUTPUT ${files} COMMAND protobuf::protoc ${generator} ${proto}.proto
      DEPENDS ${all_protos} WORKING_DIRECTORY ${CMAKE_CURRENT_SOURCE_DIR})
    list(APPEND generated ${files})
  endforeach()
  add_custom_target(generate_${NAME} DEPENDS ${generated})  # The precompiled header needs the files first.
  add_dependencies(kv_${NAME} generate_${NAME})
  target_sources(kv_${NAME} PRIVATE ${generated})
  target_include_directories(kv_${NAME} SYSTEM PUBLIC ${PROJECT_BINARY_DIR}/gen ${gen})
  target_link_libraries(kv_${NAME} PUBLIC ${ARG_DEPS})
  # The files of messages have static variables with equal names.
  set_target_properties(kv_${NAME} PROPERTIES UNITY_BUILD OFF COMPILE_WARNING_AS_ERROR OFF)
  if(NOT ARG_COLD)
    kv_pgo(kv_${NAME})
  endif()
  if(KVD_SANITIZE)  # Optimizing one of these files would take a minute.
    set(ARG_COLD ON)
  endif()
  kv_fast_build(kv_${NAME} ${ARG_COLD})
endfunction()

kv_protos(request_messages
  PROTOS etcd/auth etcd/election etcd/kv etcd/lock etcd/rpc internal/command internal/peer kvd/v1/kv
  DEPS protobuf::libprotobuf)
kv_protos(admin_messages COLD
  PROTOS etcd/lease etcd/wal grpc/health grpc/reflection grpc/reflection_v1alpha internal/report kvd/v1/admin
         kvd/v1/browse kvd/v1/quota
  DEPS kv_request_messages)
kv_protos(trace_messages COLD PROTOS otlp/trace DEPS protobuf::libprotobuf)
kv_module(proto
  SRCS error_details.cc internal/parse.cc
  DEPS kv_request_messages kv_admin_messages absl::cord absl::status absl::statusor fmt::fmt)
kv_module(recovery_rules COLD SRCS recovery_rules.cc DEPS kv_proto absl::time fmt::fmt)

# Each line of the table becomes a string literal.
set_property(DIRECTORY APPEND PROPERTY CMAKE_CONFIGURE_DEPENDS kubernetes/fields.txt)
file(STRINGS kubernetes/fields.txt lines REGEX "^[^#]")
list(JOIN lines "\",\n\"" lines)
file(CONFIGURE OUTPUT ${gen}/kubernetes/fields.inc CONTENT "\"${lines}\"\n")
kv_module(value_text COLD SRCS kubernetes/object_yaml.cc value_text.cc
  DEPS kv_base kv_proto nlohmann_json::nlohmann_json absl::time)

# Only tests and examples use stubs.
kv_protos(native_kv_grpc COLD GRPC PROTOS kvd/v1/kv DEPS kv_request_messages gRPC::grpc++)
kv_protos(proto_grpc COLD GRPC
  PROTOS etcd/election etcd/lock etcd/rpc kvd/v1/admin DEPS kv_native_kv_grpc kv_admin_messages)
