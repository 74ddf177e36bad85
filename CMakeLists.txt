# The client library is built inside its users' projects, so it accepts an older CMake than the rest.
cmake_minimum_required(VERSION 3.25...4.4)
set(CMAKE_CXX_SCAN_FOR_MODULES OFF)  # kvd has no C++ modules.

# Default to the compiler that the simulation tests. A client library or a conda environment keeps the usual default,
# because the compiler has to suit the user's programs or the environment's libraries.
if(NOT (CMAKE_CXX_COMPILER OR CMAKE_TOOLCHAIN_FILE OR DEFINED ENV{CXX} OR DEFINED ENV{CONDA_PREFIX} OR KVD_CLIENT_ONLY)
   AND CMAKE_SOURCE_DIR STREQUAL CMAKE_CURRENT_SOURCE_DIR)
  find_program(tested_compiler clang++-19 NO_CACHE)
  if(tested_compiler)
    set(CMAKE_CXX_COMPILER ${tested_compiler})
  endif()
endif()
project(kvd VERSION 0.5.0 LANGUAGES CXX)

# A project that includes this one gets only the client, and installs nothing of it. See docs/develop/cpp.md.
string(COMPARE NOTEQUAL "${PROJECT_SOURCE_DIR}" "${CMAKE_SOURCE_DIR}" included)
option(KVD_CLIENT_ONLY "Build only the library kvd::client." ${included})
option(KVD_INSTALL_CLIENT "Install kvd::client, its headers and the .proto files." ${PROJECT_IS_TOP_LEVEL})

# CMakePresets.json has the usual combinations of these options.
option(KVD_SIMULATION "Compile the coverage marks of base/coverage.h. Not for production." OFF)
option(KVD_TESTS "Build the unit tests and the simulation. Needs KVD_SIMULATION and Catch2 3." OFF)
option(KVD_FAST_BUILD "Optimize only the code that serves requests, and precompile headers." OFF)
set(KVD_PGO "" CACHE STRING "Profile-guided optimization with clang 19: `use`, or `record` for tests/bench/train.py.")
set(KVD_SANITIZE "" CACHE STRING "The sanitizers, as -fsanitize= takes them.")
if(KVD_TESTS AND NOT KVD_SIMULATION)
  message(FATAL_ERROR "KVD_TESTS needs -DKVD_SIMULATION=ON. The preset `dev` sets both.")
endif()
if(PROJECT_IS_TOP_LEVEL AND NOT CMAKE_BUILD_TYPE AND NOT CMAKE_CONFIGURATION_TYPES)
  set(CMAKE_BUILD_TYPE Release CACHE STRING "Release, RelWithDebInfo, MinSizeRel or Debug." FORCE)
endif()

if(KVD_CLIENT_ONLY)
  add_subdirectory(client/cpp)
  return()
endif()

cmake_minimum_required(VERSION 4.4)
if(CMAKE_CXX_COMPILER_ID STREQUAL GNU AND CMAKE_CXX_COMPILER_VERSION VERSION_LESS 16)
  message(FATAL_ERROR "g++ ${CMAKE_CXX_COMPILER_VERSION} is too old for the server. Use g++ 16 or later, or install clang 19 "
    "(Debian's package clang-19) and run cmake again with --fresh -DCMAKE_CXX_COMPILER=clang++-19. "
    "To build only the client library, pass -DKVD_CLIENT_ONLY=ON.")
endif()

set(CMAKE_CXX_STANDARD 23)
set(CMAKE_CXX_STANDARD_REQUIRED ON)
set(CMAKE_CXX_EXTENSIONS OFF)
set(CMAKE_RUNTIME_OUTPUT_DIRECTORY ${PROJECT_BINARY_DIR}/bin)
set(CMAKE_INSTALL_RPATH_USE_LINK_PATH ON)  # The libraries may be outside the system's folders.
include(GNUInstallDirs)

# packaging/build-packages.txt and environment.yml list the packages with these libraries.
find_package(Threads REQUIRED)
find_package(PkgConfig REQUIRED)
find_package(absl REQUIRED)
find_package(Boost 1.74 CONFIG REQUIRED)  # Only headers: the HTTP/1 parser of Beast.
find_package(fmt REQUIRED)
find_package(RocksDB REQUIRED)
# Since version 22, protobuf needs its own package file. Debian's version 21 has none.
find_package(Protobuf CONFIG QUIET)
if(NOT Protobuf_FOUND)
  find_package(Protobuf MODULE REQUIRED)
endif()
find_package(ZLIB REQUIRED)
find_package(CLI11 REQUIRED)
find_package(yaml-cpp REQUIRED)
if(NOT TARGET yaml-cpp::yaml-cpp)  # Version 0.8 has introduced this name.
  add_library(yaml-cpp::yaml-cpp ALIAS yaml-cpp)
endif()
find_package(spdlog REQUIRED)
find_package(nlohmann_json REQUIRED)
find_package(OpenSSL 3 REQUIRED)
# gRPC asks pkg-config for RE2, which depends on Abseil. On Debian 13, pkgconf 1.8 would need a minute
# to follow every path through Abseil's libraries.
set(ENV{PKG_CONFIG_MAXIMUM_TRAVERSE_DEPTH} 3)
find_package(gRPC REQUIRED)
unset(ENV{PKG_CONFIG_MAXIMUM_TRAVERSE_DEPTH})
# gRPC's headers use absl::Mutex. Without NDEBUG, it calls a function that a release of Abseil lacks.
if(absl_VERSION VERSION_GREATER_EQUAL 20240116)
  target_compile_definitions(gRPC::grpc++ INTERFACE NDEBUG)
endif()
find_package(prometheus-cpp REQUIRED)
find_package(pugixml REQUIRED)
pkg_check_modules(isal REQUIRED IMPORTED_TARGET libisal)
pkg_check_modules(curl REQUIRED IMPORTED_TARGET libcurl>=7.85)
pkg_check_modules(cares REQUIRED IMPORTED_TARGET libcares)
pkg_check_modules(nghttp2 REQUIRED IMPORTED_TARGET libnghttp2)
pkg_check_modules(sodium REQUIRED IMPORTED_TARGET libsodium)
pkg_check_modules(utf8proc REQUIRED IMPORTED_TARGET libutf8proc)
pkg_check_modules(xcrypt REQUIRED IMPORTED_TARGET libxcrypt)
pkg_check_modules(libzstd REQUIRED IMPORTED_TARGET libzstd)  # RocksDB uses the variables zstd_*.

# RocksDB and jemalloc are linked statically if possible. In a shared library, each access to their
# thread-local variables costs a call, which adds a tenth to a write or a read.
if(NOT TARGET RocksDB::rocksdb)
  add_library(RocksDB::rocksdb ALIAS RocksDB::rocksdb-shared)
endif()
# jemalloc saves a tenth of the time of a put, and returns free memory to the system. Sanitizers have
# their own allocator.
add_library(kv_allocator INTERFACE)
if(KVD_SANITIZE)
  add_compile_options(-fsanitize=${KVD_SANITIZE} -fno-omit-frame-pointer -fno-sanitize-recover=all)
  add_link_options(-fsanitize=${KVD_SANITIZE})
else()
  find_library(KVD_JEMALLOC NAMES libjemalloc.a jemalloc NAMES_PER_DIR REQUIRED)
  target_link_libraries(kv_allocator INTERFACE ${KVD_JEMALLOC})
endif()

add_compile_options(-pthread -fstack-protector-strong)
add_link_options(LINKER:-z,relro,-z,now)
# Keep the checkout's location out of __FILE__ and the debug information, so that builds are reproducible.
add_compile_options($<$<CONFIG:Release>:-ffile-prefix-map=${PROJECT_SOURCE_DIR}=.>)
if(KVD_SIMULATION)
  add_compile_definitions(KVD_SIM=1)
elseif(CMAKE_CXX_COMPILER_ID STREQUAL Clang)
  # With -g1 alone, addr2line gives inlined functions the wrong names, and older versions can't read clang's DWARF 5.
  add_compile_options(-fdebug-info-for-profiling -fdebug-default-version=4)
  # Debian's g++ does this by default. Without it, the packages and images would need libraries that nothing calls.
  add_link_options(LINKER:--as-needed)
endif()

# The settings for our own code. Headers are included by their path from the top: "base/entry.h".
add_library(kv_flags INTERFACE)
target_include_directories(kv_flags INTERFACE ${PROJECT_SOURCE_DIR})
target_compile_options(kv_flags INTERFACE
  -Wall -Wextra -Wpedantic -Wshadow -Wconversion -Wsign-conversion -Wnon-virtual-dtor -Wold-style-cast
  $<$<CXX_COMPILER_ID:Clang>:-Wthread-safety>
  # The first warning is wrong in unity builds. The others are wrong inside the standard library.
  $<$<CXX_COMPILER_ID:GNU>:-Wno-subobject-linkage -Wno-restrict -Wno-maybe-uninitialized>
  $<$<CXX_COMPILER_ID:GNU>:-Wno-cpp>)  # Debian 12's Abseil includes <ciso646>, which now has a #warning.

# Applies KVD_PGO to TARGET. A function that has changed since the profile was recorded is compiled without it.
function(kv_pgo TARGET)
  if(NOT KVD_PGO OR NOT CMAKE_CXX_COMPILER_ID STREQUAL Clang OR NOT CMAKE_CXX_COMPILER_VERSION MATCHES "^19\\.")
    return()
  endif()
  # The profile must not depend on the checkout's location.
  target_compile_options(${TARGET} PRIVATE "SHELL:-mllvm -static-func-full-module-prefix=false")
  if(KVD_PGO STREQUAL record)
    target_compile_options(${TARGET} PRIVATE -fprofile-generate)
    target_link_options(${TARGET} INTERFACE -fprofile-generate)
  else()
    target_compile_options(${TARGET} PRIVATE -fprofile-use=${PROJECT_SOURCE_DIR}/server/kvd.profdata -Wno-backend-plugin)
  endif()
endfunction()

# Applies KVD_FAST_BUILD to TARGET. If UNOPTIMIZED is true, the speed of its code matters less than
# the time to compile it. A third argument names another header to precompile.
function(kv_fast_build TARGET UNOPTIMIZED)
  if(NOT KVD_FAST_BUILD)
    return()
  endif()
  set(options "")
  if(UNOPTIMIZED)
    set(options -O0)
  endif()
  target_compile_options(${TARGET} PRIVATE ${options})
  if(NOT CMAKE_CXX_COMPILER_ID STREQUAL Clang)  # g++ gains little from precompiled headers.
    return()
  endif()
  string(MAKE_C_IDENTIFIER "kv_precompiled${options}${ARGN}" headers)
  if(NOT TARGET ${headers})
    add_library(${headers} STATIC EXCLUDE_FROM_ALL ${PROJECT_SOURCE_DIR}/base/precompiled.cc)
    target_compile_options(${headers} PRIVATE ${options} "SHELL:-Xclang -fno-pch-timestamp")
    target_link_libraries(${headers} PRIVATE spdlog::spdlog)
    target_precompile_headers(${headers} PRIVATE ${PROJECT_SOURCE_DIR}/base/precompiled.h
      <proto/etcd/rpc.pb.h> <proto/internal/command.pb.h> <proto/internal/peer.pb.h> <proto/kvd/v1/admin.pb.h> ${ARGN})
    target_include_directories(${headers} SYSTEM PUBLIC ${PROJECT_BINARY_DIR}/gen ${PROJECT_BINARY_DIR}/gen/proto)
    add_dependencies(${headers} generate_request_messages generate_admin_messages)
    # The result contains paths of this checkout, so another checkout must not get it from ccache.
    set_target_properties(${headers} PROPERTIES CXX_COMPILER_LAUNCHER "")
  endif()
  target_precompile_headers(${TARGET} REUSE_FROM ${headers})
  target_link_libraries(${TARGET} PRIVATE ${headers})
endfunction()

# Adds a module: the static library kv_NAME of the files SRCS, which links the libraries DEPS.
# Below server/, NAME is the folder's path, such as api_services. DEPS are the libraries whose headers
# the module includes, except for Abseil and fmt, which kv_base passes on.
# COLD says that no ordinary request runs its code, so KVD_FAST_BUILD does not optimize it, and KVD_PGO skips it.
# COLD_SRCS are further files for which that holds.
function(kv_module NAME)
  cmake_parse_arguments(ARG "COLD" "" "SRCS;COLD_SRCS;DEPS" ${ARGN})
  add_library(kv_${NAME} STATIC EXCLUDE_FROM_ALL ${ARG_SRCS})
  target_link_libraries(kv_${NAME} PUBLIC kv_flags ${ARG_DEPS})
  kv_fast_build(kv_${NAME} ${ARG_COLD})
  if(NOT ARG_COLD)
    kv_pgo(kv_${NAME})
  endif()
  if(ARG_COLD_SRCS)  # A target has only one precompiled header, which depends on the optimization.
    add_library(kv_${NAME}_cold OBJECT EXCLUDE_FROM_ALL ${ARG_COLD_SRCS})
    target_link_libraries(kv_${NAME}_cold PRIVATE kv_flags ${ARG_DEPS})
    kv_fast_build(kv_${NAME}_cold ON)
    target_sources(kv_${NAME} PRIVATE $<TARGET_OBJECTS:kv_${NAME}_cold>)
  endif()
endfunction()

# The linker keeps the first copy of an inline function. So a program lists these optimized objects before the others.
set(request_objects
  api_services replica kv net_http mvcc raft storage kv_watch api_limits replica_peers api_rpc request_messages)
list(TRANSFORM request_objects REPLACE ".+" "$<TARGET_OBJECTS:kv_\\0>")

foreach(folder base proto storage server client)
  add_subdirectory(${folder})
endforeach()
install(TARGETS kvd kvctl COMPONENT programs)

if(EXISTS ${PROJECT_SOURCE_DIR}/tests)  # The Dockerfile does not copy the tests.
  enable_testing()
  add_subdirectory(tests)
endif()
