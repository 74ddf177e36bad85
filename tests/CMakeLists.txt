# The tests in C++. pytest runs those in Python; see README.md.

# The tests in Python start these programs.
add_custom_target(programs DEPENDS kvd kvctl kvd_failpoints kvd_next kvd_after_next kvbench greet recipes)

add_executable(library_scenarios EXCLUDE_FROM_ALL system/compat/library_scenarios.cc)
target_link_libraries(library_scenarios PRIVATE kv_client)
kv_fast_build(library_scenarios ON)
add_dependencies(programs library_scenarios)

add_executable(conformance_driver EXCLUDE_FROM_ALL system/conformance/drivers/cpp/driver.cc)
target_link_libraries(conformance_driver PRIVATE kv_flags kv_client nlohmann_json::nlohmann_json)
kv_fast_build(conformance_driver ON)
add_dependencies(programs conformance_driver)

# Adds the library kv_NAME, which several test programs use. Catch2's macros take long to optimize, so
# test code is optimized only if LONG says that it runs for a long time.
function(kv_test_library NAME)
  cmake_parse_arguments(ARG "LONG" "" "SRCS;DEPS" ${ARGN})
  add_library(kv_${NAME} STATIC EXCLUDE_FROM_ALL ${ARG_SRCS})
  kv_test_settings(kv_${NAME} ${ARG_LONG} ${ARG_DEPS})
endfunction()

function(kv_test_settings TARGET LONG)
  target_compile_definitions(${TARGET} PRIVATE KVD_SOURCE_DIR="${PROJECT_SOURCE_DIR}")
  target_link_libraries(${TARGET} PUBLIC kv_flags ${ARGN})
  if(LONG AND NOT KVD_SANITIZE)
    kv_fast_build(${TARGET} OFF)
  else()
    kv_fast_build(${TARGET} ON <catch2/catch_test_macros.hpp>)
  endif()
endfunction()

function(kv_add_test NAME LABEL)
  add_test(NAME ${NAME} COMMAND ${ARGN} WORKING_DIRECTORY ${PROJECT_SOURCE_DIR})
  set_tests_properties(${NAME} PROPERTIES LABELS ${LABEL})
endfunction()

# Adds a program of Catch2 cases. Each of its files X_test.cc is a test for ctest, named FOLDER_X_test.
# Each program compiles the same headers again, so prefer to add a file to an existing one.
# OBJECTS are linked first, so that the program gets their optimized copies of inline functions.
#
# The sanitizers run only the label `unit`, and no program that calls the gRPC library, because that
# is not instrumented.
function(kv_test NAME)
  cmake_parse_arguments(ARG "LONG" "LABEL" "SRCS;OBJECTS;DEPS" ${ARGN})
  if(KVD_SANITIZE AND NOT ARG_LABEL STREQUAL unit OR
     KVD_SANITIZE AND ARG_DEPS MATCHES "kv_(client|kvctl|proto_grpc|contract_rows)(;|$)" OR
     KVD_SANITIZE STREQUAL thread AND kv_lone_member IN_LIST ARG_DEPS)
    return()
  endif()
  add_executable(${NAME} ${ARG_OBJECTS} ${ARG_SRCS})
  kv_test_settings(${NAME} ${ARG_LONG} ${ARG_DEPS} Catch2::Catch2WithMain kv_allocator)

  cmake_path(GET CMAKE_CURRENT_SOURCE_DIR FILENAME folder)
  list(FILTER ARG_SRCS INCLUDE REGEX "_test\\.cc$")
  foreach(file ${ARG_SRCS})
    cmake_path(GET file STEM stem)
    kv_add_test(${folder}_${stem} ${ARG_LABEL} ${NAME} --filenames-as-tags "[#${stem}]")
  endforeach()
endfunction()

if(KVD_TESTS)
  find_package(Catch2 3 REQUIRED)
  foreach(folder support unit sim fuzz)
    add_subdirectory(${folder})
  endforeach()
endif()
add_subdirectory(bench)
add_subdirectory(system/transport)
