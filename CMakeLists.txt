cmake_minimum_required(VERSION 3.25)
project(kvd VERSION 0.1.0 LANGUAGES CXX)

set(CMAKE_CXX_STANDARD 20)
set(CMAKE_CXX_STANDARD_REQUIRED ON)
set(CMAKE_CXX_EXTENSIONS OFF)
set(CMAKE_EXPORT_COMPILE_COMMANDS ON)
set(CMAKE_RUNTIME_OUTPUT_DIRECTORY ${CMAKE_BINARY_DIR}/bin)

option(KVD_TESTS "build the tests, and the modules with marks and mutants; requires Catch2 3" OFF)
set(KVD_SANITIZE "" CACHE STRING "sanitizers, as -fsanitize= takes them")

find_package(Threads REQUIRED)
find_package(PkgConfig REQUIRED)
find_package(absl REQUIRED)
find_package(Boost 1.74 CONFIG REQUIRED)  # Only headers: the HTTP/1 parser of Beast.
find_package(fmt REQUIRED)
find_package(RocksDB REQUIRED)
find_package(Protobuf REQUIRED)
find_package(ZLIB REQUIRED)
find_package(CLI11 REQUIRED)
find_package(yaml-cpp REQUIRED)
find_package(spdlog REQUIRED)
find_package(nlohmann_json REQUIRED)
find_package(OpenSSL REQUIRED)
find_package(gRPC REQUIRED)
find_package(prometheus-cpp REQUIRED)
find_package(pugixml REQUIRED)
pkg_check_modules(isal REQUIRED IMPORTED_TARGET libisal)
pkg_check_modules(curl REQUIRED IMPORTED_TARGET libcurl>=7.85)
pkg_check_modules(cares REQUIRED IMPORTED_TARGET libcares)
pkg_check_modules(nghttp2 REQUIRED IMPORTED_TARGET libnghttp2)
pkg_check_modules(sodium REQUIRED IMPORTED_TARGET libsodium)
pkg_check_modules(libzstd REQUIRED IMPORTED_TARGET libzstd)  # RocksDB uses the variables zstd_*.
# kvd and kvctl use jemalloc. It saves a tenth of the time of a put or a restore, and returns free memory
# to the system. It is linked statically if possible, because in a shared library each access to its
# thread-local caches costs a call. Sanitizers have their own allocator.
add_library(kv_allocator INTERFACE)
if(NOT KVD_SANITIZE)
  find_library(KVD_JEMALLOC NAMES libjemalloc.a jemalloc REQUIRED)
  target_link_libraries(kv_allocator INTERFACE ${KVD_JEMALLOC})
endif()

if(KVD_TESTS)
  find_package(Catch2 3 REQUIRED)
  add_compile_definitions(KVD_SIM=1)  # Turns on MARK and MUTANT (base/mark.h).
endif()

# The warning flags for our own code. Generated code does not get them.
add_library(kv_flags INTERFACE)
target_compile_options(kv_flags INTERFACE
  -Wall -Wextra -Wpedantic -Wshadow -Wconversion -Wsign-conversion -Wnon-virtual-dtor
  -Wold-style-cast -Werror
  $<$<CXX_COMPILER_ID:Clang>:-Wthread-safety>
  $<$<CXX_COMPILER_ID:GNU>:-Wno-subobject-linkage>)
# g++ at -O2 sees overlaps and uninitialized reads inside std::string and std::optional where tests
# compare and copy temporaries; clang and the sanitizers, which also see these files, do not.
add_library(kv_test_flags INTERFACE)
target_link_libraries(kv_test_flags INTERFACE kv_flags)
target_compile_options(kv_test_flags INTERFACE
  $<$<CXX_COMPILER_ID:GNU>:-Wno-restrict -Wno-maybe-uninitialized>)
# A test binary links in a fraction of the time with mold.
find_program(KVD_MOLD mold)
if(KVD_MOLD)
  target_link_options(kv_test_flags INTERFACE -fuse-ld=mold)
endif()
if(KVD_SANITIZE)
  add_compile_options(-fsanitize=${KVD_SANITIZE} -fno-omit-frame-pointer -fno-sanitize-recover=all)
  add_link_options(-fsanitize=${KVD_SANITIZE})
endif()
add_link_options(LINKER:-z,relro,-z,now)

# Most of a compiler's time goes into headers and templates, and each source file pays for them again.
# Therefore up to KVD_BATCH source files of a target are compiled as one. This has two consequences:
# names in anonymous namespaces must be unique within a target; and a missing #include may go unnoticed
# until `./dev lint`, which compiles each file alone.
#
# A file that differs from the last commit leaves its batch and is compiled alone from then on, so that
# editing a file does not mean compiling its neighbours each time.
set(KVD_BATCH 12 CACHE STRING "source files compiled as one")
set(KVD_APART "" CACHE STRING "source files that are compiled alone")
execute_process(
  COMMAND git diff --name-only HEAD
  WORKING_DIRECTORY ${PROJECT_SOURCE_DIR} OUTPUT_VARIABLE edited ERROR_QUIET)
string(REGEX MATCHALL "[^\n]+\\.cc" edited "${edited}")
list(APPEND KVD_APART ${edited})
list(REMOVE_DUPLICATES KVD_APART)
set(KVD_APART "${KVD_APART}" CACHE STRING "" FORCE)

# Sets OUT to the files to compile for the source files ARGN of the current directory: batches, and
# files that are compiled alone.
function(kv_batches OUT NAME)
  file(RELATIVE_PATH room ${PROJECT_SOURCE_DIR} ${CMAKE_CURRENT_SOURCE_DIR})
  set(compiled "")
  set(batched "")
  foreach(file ${ARGN})
    if(KVD_BATCH EQUAL 1 OR "${room}/${file}" IN_LIST KVD_APART)
      list(APPEND compiled ${file})
    else()
      list(APPEND batched ${file})
    endif()
  endforeach()
  list(LENGTH batched files)
  if(files EQUAL 0)
    set(${OUT} ${compiled} PARENT_SCOPE)
    return()
  endif()
  math(EXPR batches "(${files} + ${KVD_BATCH} - 1) / ${KVD_BATCH}")
  foreach(batch RANGE 1 ${batches})
    math(EXPR begin "${files} * (${batch} - 1) / ${batches}")
    math(EXPR size "${files} * ${batch} / ${batches} - ${begin}")
    list(SUBLIST batched ${begin} ${size} included)
    if(size EQUAL 1)
      list(APPEND compiled ${included})
      continue()
    endif()
    list(TRANSFORM included REPLACE "(.+)" "#include \"${room}/\\1\"\n")
    list(JOIN included "" text)
    file(CONFIGURE OUTPUT ${CMAKE_BINARY_DIR}/batches/${NAME}_${batch}.cc CONTENT "${text}" @ONLY)
    list(APPEND compiled ${CMAKE_BINARY_DIR}/batches/${NAME}_${batch}.cc)
  endforeach()
  set(${OUT} ${compiled} PARENT_SCOPE)
endfunction()

# A build of tests compiles the headers of libraries once for each level of optimization. That halves
# its time. `./dev lint` does not use precompiled headers, and so finds a missing #include.
if(KVD_TESTS AND CMAKE_CXX_COMPILER_ID STREQUAL Clang AND NOT KVD_BATCH EQUAL 1)
  # A precompiled header and the files that use it must agree on -pthread.
  add_compile_options(-pthread "SHELL:-Xclang -fno-pch-timestamp")
  file(CONFIGURE OUTPUT ${CMAKE_BINARY_DIR}/headers.cc CONTENT "")
  foreach(level O0 O1)
    add_library(kv_headers_${level} OBJECT ${CMAKE_BINARY_DIR}/headers.cc)
    target_compile_options(kv_headers_${level} PRIVATE -${level})
    target_link_libraries(kv_headers_${level} PRIVATE spdlog::spdlog)
    target_precompile_headers(kv_headers_${level} PRIVATE ${PROJECT_SOURCE_DIR}/tests/library_headers.h)
    # The result contains paths of this checkout, so another checkout must not get it from ccache.
    set_target_properties(kv_headers_${level} PROPERTIES CXX_COMPILER_LAUNCHER "")
  endforeach()
endif()

# Compiles TARGET with the optimization LEVEL, O0 or O1.
function(kv_optimize TARGET LEVEL)
  target_compile_options(${TARGET} PRIVATE -${LEVEL})
  if(TARGET kv_headers_${LEVEL})
    target_precompile_headers(${TARGET} REUSE_FROM kv_headers_${LEVEL})
  endif()
endfunction()

# Adds a module: a static library kv_NAME of the files SRCS, which may use only the libraries DEPS.
# So a use of RocksDB in the Raft core fails to link. Headers are included by their path from the top
# (`base/entry.h`), and tests/tidy checks the includes. ALONE: source files that are
# in no batch. SELDOM: the code runs rarely, so it is compiled with -O1, which takes less time.
function(kv_module NAME)
  cmake_parse_arguments(M "SELDOM" "" "SRCS;ALONE;DEPS" ${ARGN})
  kv_batches(sources ${NAME} ${M_SRCS})
  add_library(kv_${NAME} STATIC EXCLUDE_FROM_ALL ${sources} ${M_ALONE})
  target_include_directories(kv_${NAME} PUBLIC ${PROJECT_SOURCE_DIR})
  target_link_libraries(kv_${NAME} PRIVATE kv_flags PUBLIC ${M_DEPS})
  file(RELATIVE_PATH room ${PROJECT_SOURCE_DIR} ${CMAKE_CURRENT_SOURCE_DIR})
  if(NOT KVD_TESTS)
    target_compile_options(kv_${NAME} PRIVATE -fstack-protector-strong -U_FORTIFY_SOURCE -D_FORTIFY_SOURCE=2)
    if(M_SELDOM)
      kv_optimize(kv_${NAME} O1)
    endif()
  elseif(CMAKE_CXX_FLAGS MATCHES -O0 OR room MATCHES "^(client|server(/(admin|config|kube|process|tls))?)$")
    # The tests spend less time in this code than the compiler would need to optimize it.
    kv_optimize(kv_${NAME} O0)
  else()
    kv_optimize(kv_${NAME} O1)
  endif()
endfunction()

foreach(room base proto storage server client)
  add_subdirectory(${room})
endforeach()
if(KVD_TESTS)
  enable_testing()
  add_subdirectory(tests)
elseif(EXISTS ${PROJECT_SOURCE_DIR}/tests)  # The Dockerfile does not copy the tests.
  add_subdirectory(tests/bench EXCLUDE_FROM_ALL)
endif()
