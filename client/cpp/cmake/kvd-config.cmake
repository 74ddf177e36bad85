# find_package(kvd) reads this file. It defines the target kvd::client.

include(CMakeFindDependencyMacro)
find_dependency(absl)
find_dependency(fmt)
if(NOT TARGET protobuf::libprotobuf)
  # Since version 22, protobuf needs its own package file. Debian's version 21 has none.
  find_package(Protobuf CONFIG QUIET)
  if(NOT Protobuf_FOUND)
    find_dependency(Protobuf MODULE)
  endif()
endif()
find_dependency(Threads)
find_dependency(OpenSSL 3)
find_dependency(gRPC)
find_dependency(PkgConfig)
pkg_check_modules(kvd_utf8proc QUIET IMPORTED_TARGET libutf8proc)
if(NOT kvd_utf8proc_FOUND)
  set(kvd_FOUND FALSE)
  set(kvd_NOT_FOUND_MESSAGE "pkg-config cannot find libutf8proc. On Debian, install libutf8proc-dev.")
  return()
endif()

include(${CMAKE_CURRENT_LIST_DIR}/kvd-targets.cmake)
