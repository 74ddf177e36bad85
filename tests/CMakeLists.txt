# A tier is a ctest label; see README.md here.

# Compiles the source files of the test code TARGET, in batches. No test depends on speed, and the code
# of Catch2's macros takes long to optimize. So only targets that run for a long time are optimized;
# they pass LONG.
function(kv_test_sources TARGET LONG)
  kv_batches(sources ${TARGET} ${ARGN})
  target_sources(${TARGET} PRIVATE ${sources})
  target_include_directories(${TARGET} PUBLIC ${PROJECT_SOURCE_DIR})
  target_compile_definitions(${TARGET} PRIVATE KVD_SOURCE_DIR="${PROJECT_SOURCE_DIR}")
  target_link_libraries(${TARGET} PRIVATE kv_test_flags)
  if(LONG AND NOT KVD_SANITIZE)
    target_compile_options(${TARGET} PRIVATE -O1)
  else()
    target_compile_options(${TARGET} PRIVATE -O0)
  endif()
endfunction()

# A library kv_NAME that several test programs use.
function(kv_test_library NAME)
  cmake_parse_arguments(T "LONG" "" "SRCS;DEPS" ${ARGN})
  add_library(kv_${NAME} STATIC EXCLUDE_FROM_ALL)
  kv_test_sources(kv_${NAME} ${T_LONG} ${T_SRCS})
  target_link_libraries(kv_${NAME} PUBLIC ${T_DEPS})
endfunction()

# A program NAME of Catch2 cases. Each program compiles the same headers again, so
# add a new file to an existing program if you can.
#
# Each file X_test.cc is a test of its own for ctest, named FOLDER_X_test. Its tier is TIER, or
# `scripts` if its name ends in script_test.cc. Unit and script tests also get the label `sanitized`,
# unless DEPS has one of the modules that the function lists. The presets dev and tsan build only the
# tests with that label, as the target sanitized_tests.
add_custom_target(sanitized_tests)
function(kv_test NAME)
  cmake_parse_arguments(T "LONG" "TIER" "SRCS;DEPS" ${ARGN})
  set(sanitized "")
  if(T_DEPS MATCHES "kv_(server|client|kvctl|proto_grpc|contract_rows)(;|$)")
    if(NOT KVD_GRPC)
      return()
    endif()
  elseif(T_TIER MATCHES "unit|scripts")
    set(sanitized sanitized)
    add_dependencies(sanitized_tests ${NAME})
  endif()
  add_executable(${NAME})
  kv_test_sources(${NAME} ${T_LONG} ${T_SRCS})
  target_link_libraries(${NAME} PRIVATE ${T_DEPS} Catch2::Catch2WithMain)

  cmake_path(GET CMAKE_CURRENT_SOURCE_DIR FILENAME folder)
  list(FILTER T_SRCS INCLUDE REGEX "_test\\.cc$")
  foreach(file ${T_SRCS})
    cmake_path(GET file STEM stem)
    set(tier ${T_TIER})
    if(stem MATCHES "script_test$")
      set(tier scripts)
    endif()
    add_test(NAME ${folder}_${stem} COMMAND ${NAME} --filenames-as-tags "[#${stem}]"
      WORKING_DIRECTORY ${PROJECT_SOURCE_DIR})
    set_tests_properties(${folder}_${stem} PROPERTIES LABELS "${tier};${sanitized}" DEPENDS build)
  endforeach()
endfunction()

kv_test_library(script SRCS script.cc)

# Adds the tests SCRIPT_test.py of the current folder, which start real processes. ALONE: whether no
# other test may run at the same time. SCRIPT+tls runs a script with TLS on all ports.
function(kvd_process_tests TIER ALONE)
  if(NOT KVD_GRPC)
    return()
  endif()
  foreach(test ${ARGN})
    string(REPLACE "+tls" "" script ${test})
    string(REPLACE "+" "_with_" name ${TIER}_${test})
    add_test(NAME ${name}
      COMMAND python3 ${CMAKE_CURRENT_SOURCE_DIR}/${script}_test.py -v
      WORKING_DIRECTORY ${PROJECT_SOURCE_DIR})
    set_tests_properties(${name} PROPERTIES
      LABELS ${TIER} RUN_SERIAL ${ALONE} TIMEOUT 1200 SKIP_RETURN_CODE 77
      ENVIRONMENT "KVD_BIN=${CMAKE_RUNTIME_OUTPUT_DIRECTORY};PYTHONDONTWRITEBYTECODE=1")
    if(NOT test STREQUAL script)
      set_property(TEST ${name} APPEND PROPERTY ENVIRONMENT KVD_E2E_TLS=1)
    endif()
  endforeach()
endfunction()

foreach(folder base storage runtime raft replica kv watch cluster node kube auth http peers rpc limits
               admin services config process client sim fuzz e2e hostile compat chart bench tidy upgrade)
  add_subdirectory(${folder})
endforeach()

# Tests with real processes mostly wait, and they need only the target `programs`. So the default run
# starts with them, while the test `build` compiles the other tests. Those depend on it. A run of
# selected tests does not include it.
if(KVD_GRPC AND NOT KVD_SANITIZE)
  add_custom_target(programs DEPENDS kvd kvctl kvd_failpoints kvd_next kvbench greet)
  cmake_host_system_information(RESULT cores QUERY NUMBER_OF_LOGICAL_CORES)
  add_test(NAME build COMMAND nice -n 19 ${CMAKE_COMMAND} --build ${PROJECT_BINARY_DIR} -j ${cores})
  set_tests_properties(build PROPERTIES TIMEOUT 5000)
endif()
