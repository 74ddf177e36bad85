# The library kvd::client for other projects: one static archive of `client_sources`, with the parts of
# base/ and proto/ that they use.
#
# It shares no object files with the server, because only this library needs position-independent code.
# This file also runs inside other projects, so it defines one target and changes no other.

# An including project may have built a library itself. kvd-config.cmake looks for the same libraries.
if(NOT TARGET absl::statusor)
  find_package(absl REQUIRED)
endif()
if(NOT TARGET fmt::fmt)
  find_package(fmt REQUIRED)
endif()
if(NOT TARGET protobuf::libprotobuf)
  find_package(Protobuf CONFIG QUIET)
  if(NOT Protobuf_FOUND)
    find_package(Protobuf MODULE REQUIRED)
  endif()
endif()
find_package(Threads REQUIRED)
find_package(OpenSSL 3 REQUIRED)
if(NOT TARGET gRPC::grpc++)
  find_package(gRPC REQUIRED)
endif()
find_package(PkgConfig REQUIRED)
pkg_check_modules(kvd_utf8proc REQUIRED IMPORTED_TARGET libutf8proc)

set(base_sources file.cc text.cc url.cc x509/certificates.cc x509/chain.cc x509/names.cc)
list(TRANSFORM base_sources PREPEND ${PROJECT_SOURCE_DIR}/base/)
add_library(kvd_client STATIC ${client_sources} ${base_sources} ${PROJECT_SOURCE_DIR}/proto/error_details.cc)
add_library(kvd::client ALIAS kvd_client)

set(gen ${CMAKE_CURRENT_BINARY_DIR}/gen)
file(MAKE_DIRECTORY ${gen}/proto)
set(etcd_protos etcd/auth etcd/election etcd/kv etcd/lock etcd/rpc)
set(protos ${etcd_protos} kvd/v1/kv)
list(TRANSFORM protos REPLACE ".+" "${gen}/proto/\\0.pb.cc" OUTPUT_VARIABLE generated_sources)
list(TRANSFORM protos REPLACE ".+" "${gen}/proto/\\0.pb.h" OUTPUT_VARIABLE generated_headers)
list(TRANSFORM protos REPLACE ".+" "${PROJECT_SOURCE_DIR}/proto/\\0.proto")
list(TRANSFORM etcd_protos REPLACE ".+" "${PROJECT_SOURCE_DIR}/proto/\\0.proto")
add_custom_command(
  OUTPUT ${generated_sources} ${generated_headers}
  COMMAND protobuf::protoc --proto_path=${PROJECT_SOURCE_DIR}/proto --cpp_out=${gen}/proto ${protos}
  DEPENDS ${protos} VERBATIM)
target_sources(kvd_client PRIVATE ${generated_sources})

# BEFORE, because an including project may have a folder base/ or client/ too.
target_include_directories(kvd_client BEFORE
  PUBLIC $<BUILD_INTERFACE:${CMAKE_CURRENT_SOURCE_DIR}/include>
  PRIVATE ${PROJECT_SOURCE_DIR})
target_include_directories(kvd_client SYSTEM PRIVATE ${gen} ${gen}/proto)
target_compile_features(kvd_client PUBLIC cxx_std_20)
target_compile_options(kvd_client PRIVATE -fstack-protector-strong)
target_compile_definitions(kvd_client PRIVATE NDEBUG)  # The top CMakeLists.txt says why gRPC needs it.
target_link_libraries(kvd_client
  PUBLIC absl::status absl::statusor absl::time
  PRIVATE absl::any_invocable absl::cord absl::strings fmt::fmt gRPC::grpc++ OpenSSL::SSL PkgConfig::kvd_utf8proc
          protobuf::libprotobuf Threads::Threads)
set_target_properties(kvd_client PROPERTIES
  EXPORT_NAME client POSITION_INDEPENDENT_CODE ON UNITY_BUILD OFF COMPILE_WARNING_AS_ERROR OFF)

if(KVD_INSTALL_CLIENT)
  include(GNUInstallDirs)
  include(CMakePackageConfigHelpers)
  set(CMAKE_INSTALL_DEFAULT_COMPONENT_NAME client)
  set(package ${CMAKE_INSTALL_LIBDIR}/cmake/kvd)
  install(TARGETS kvd_client EXPORT kvd-targets INCLUDES DESTINATION ${CMAKE_INSTALL_INCLUDEDIR})
  install(DIRECTORY include/kvd TYPE INCLUDE)
  install(FILES ${etcd_protos} DESTINATION ${CMAKE_INSTALL_DATADIR}/kvd/proto/etcd)
  install(DIRECTORY ${PROJECT_SOURCE_DIR}/proto/kvd DESTINATION ${CMAKE_INSTALL_DATADIR}/kvd/proto
    FILES_MATCHING PATTERN *.proto PATTERN service_config.json)
  install(EXPORT kvd-targets NAMESPACE kvd:: DESTINATION ${package})
  write_basic_package_version_file(kvd-config-version.cmake COMPATIBILITY SameMinorVersion)
  install(FILES cmake/kvd-config.cmake ${CMAKE_CURRENT_BINARY_DIR}/kvd-config-version.cmake DESTINATION ${package})
endif()
