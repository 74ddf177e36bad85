# Generates C++ code from the .proto files: messages (kv_proto), and the stubs of the public services,
# for tests and examples (kv_proto_grpc).
# Use it with `#include "proto/etcd/rpc.pb.h"`. Generated code is compiled without our warning flags,
# and its headers are system headers, so that they cause no warnings elsewhere.
set(gen ${CMAKE_BINARY_DIR}/gen/proto)
file(MAKE_DIRECTORY ${gen})

set(protos
  etcd/rpc etcd/kv etcd/auth etcd/lease etcd/lock etcd/election
  grpc/health grpc/reflection grpc/reflection_v1alpha
  kvd/v1/admin kvd/v1/browse kvd/v1/kv
  internal/command internal/peer internal/report)

set(proto_files ${protos})
list(TRANSFORM proto_files APPEND .proto)
list(TRANSFORM proto_files PREPEND ${CMAKE_CURRENT_SOURCE_DIR}/)

set(sources "")
foreach(name ${protos})
  add_custom_command(
    OUTPUT ${gen}/${name}.pb.cc ${gen}/${name}.pb.h
    COMMAND protobuf::protoc --proto_path=${CMAKE_CURRENT_SOURCE_DIR} --cpp_out=${gen}
            ${CMAKE_CURRENT_SOURCE_DIR}/${name}.proto
    DEPENDS ${proto_files}
    COMMENT "protoc ${name}.proto")
  list(APPEND sources ${gen}/${name}.pb.cc ${gen}/${name}.pb.h)
endforeach()
add_library(kv_proto STATIC ${sources} internal/parse.cc)
foreach(name etcd/auth etcd/lease grpc/reflection grpc/reflection_v1alpha kvd/v1/admin kvd/v1/browse
             internal/report)  # Seldom used.
  set_source_files_properties(${gen}/${name}.pb.cc PROPERTIES COMPILE_OPTIONS -O0)
endforeach()
set_source_files_properties(internal/parse.cc PROPERTIES  # Our own code, with our flags.
  INCLUDE_DIRECTORIES ${PROJECT_SOURCE_DIR}
  COMPILE_OPTIONS "$<TARGET_PROPERTY:kv_flags,INTERFACE_COMPILE_OPTIONS>;-fstack-protector-strong")
target_include_directories(kv_proto SYSTEM PUBLIC ${CMAKE_BINARY_DIR}/gen ${gen})
# Programs that use gRPC need the shared protobuf library, because gRPC links it. Other programs can
# set the property KVD_STATIC_PROTOBUF. The static library is faster, because each access to its
# thread-local arenas costs a function call in a shared one.
find_library(KVD_PROTOBUF_ARCHIVE NAMES libprotobuf.a protobuf REQUIRED)
target_link_libraries(kv_proto PUBLIC
  $<IF:$<BOOL:$<TARGET_PROPERTY:KVD_STATIC_PROTOBUF>>,${KVD_PROTOBUF_ARCHIVE},protobuf::libprotobuf>)

# The stubs of gRPC for `ARGN`. Their templates take long to optimize and gain nothing from it.
function(kv_stubs NAME)
  set(sources "")
  foreach(name ${ARGN})
    add_custom_command(
      OUTPUT ${gen}/${name}.grpc.pb.cc ${gen}/${name}.grpc.pb.h
      COMMAND protobuf::protoc --proto_path=${CMAKE_CURRENT_SOURCE_DIR} --grpc_out=${gen}
              --plugin=protoc-gen-grpc=$<TARGET_FILE:gRPC::grpc_cpp_plugin>
              ${CMAKE_CURRENT_SOURCE_DIR}/${name}.proto
      DEPENDS ${proto_files}
      COMMENT "protoc ${name}.proto, services")
    list(APPEND sources ${gen}/${name}.grpc.pb.cc ${gen}/${name}.grpc.pb.h)
  endforeach()
  add_library(${NAME} STATIC EXCLUDE_FROM_ALL ${sources})
  target_link_libraries(${NAME} PUBLIC kv_proto gRPC::grpc++)
  target_compile_options(${NAME} PRIVATE -O0)
endfunction()

kv_stubs(kv_small_kv_grpc kvd/v1/kv)
kv_stubs(kv_proto_grpc etcd/rpc etcd/lock etcd/election kvd/v1/admin)
target_link_libraries(kv_proto_grpc PUBLIC kv_small_kv_grpc)

# With sanitizers, optimizing each of these files takes a minute.
if(KVD_SANITIZE)
  target_compile_options(kv_proto PRIVATE -O0)
endif()

kv_module(value_text SELDOM SRCS value_text.cc DEPS kv_base kv_proto nlohmann_json::nlohmann_json absl::time)
