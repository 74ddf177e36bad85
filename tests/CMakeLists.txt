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
  if(LONG AND NOT KVD_SANITIZE AND NOT CMAKE_CXX_FLAGS MATCHES -O0)
    kv_optimize(${TARGET} O1)
  else()
    kv_optimize(${TARGET} O0)
  endif()
endfunction()

# A library kv_NAME that several test programs use.
function(kv_test_library NAME)
  cmake_parse_arguments(T "LONG" "" "SRCS;DEPS" ${ARGN})
  add_library(kv_${NAME} STATIC EXCLUDE_FROM_ALL)
  kv_test_sources(kv_${NAME} ${T_LONG} ${T_SRCS})
  target_link_libraries(kv_${NAME} PUBLIC ${T_DEPS})
endfunction()

# Adds the test NAME, which needs the target `tests`. It mostly computes, so it leaves the processor
# to the tests of real processes, which have timeouts.
add_custom_target(tests)
function(kv_add_test NAME TIER)
  add_test(NAME ${NAME} COMMAND nice -n 5 ${ARGN} WORKING_DIRECTORY ${PROJECT_SOURCE_DIR})
  set_tests_properties(${NAME} PROPERTIES LABELS ${TIER} DEPENDS build)
endfunction()

# A program NAME of Catch2 cases. Each program compiles the same headers again, so
# add a new file to an existing program if you can.
#
# Each file X_test.cc is a test of its own for ctest, named FOLDER_X_test. Its tier is TIER, or
# `scripts` if its name ends in script_test.cc. The sanitizers run only the tiers `unit` and
# `scripts`, and no program that links the gRPC library, which is not instrumented.
function(kv_test NAME)
  cmake_parse_arguments(T "LONG" "TIER" "SRCS;DEPS" ${ARGN})
  if(KVD_SANITIZE AND NOT T_TIER MATCHES "unit|scripts" OR
     KVD_SANITIZE AND T_DEPS MATCHES "kv_(client|kvctl|proto_grpc|contract_rows)(;|$)" OR
     KVD_SANITIZE STREQUAL thread AND kv_lone_member IN_LIST T_DEPS)
    return()
  endif()
  add_executable(${NAME})
  add_dependencies(tests ${NAME})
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
    kv_add_test(${folder}_${stem} ${tier} $<TARGET_FILE:${NAME}> --filenames-as-tags "[#${stem}]")
  endforeach()
endfunction()

kv_test_library(script SRCS support/script.cc)

# Adds the test NAME, a Python script of the current folder with its arguments. It uses the programs
# of the release build. In a build with sanitizers, it uses the kvd of that build.
function(kv_python_test NAME TIER SCRIPT)
  add_test(NAME ${NAME} COMMAND python3 ${CMAKE_CURRENT_SOURCE_DIR}/${SCRIPT} ${ARGN}
    WORKING_DIRECTORY ${PROJECT_SOURCE_DIR})
  set_tests_properties(${NAME} PROPERTIES
    LABELS ${TIER} SKIP_RETURN_CODE 77 ENVIRONMENT PYTHONDONTWRITEBYTECODE=1)
  if(KVD_SANITIZE)
    set_property(TEST ${NAME} APPEND PROPERTY ENVIRONMENT SANITIZED_KVD=$<TARGET_FILE:kvd>)
  endif()
endfunction()

# Adds the tests SCRIPT_test.py, which start real processes. SCRIPT+tls runs a script with TLS on all
# ports.
function(kvd_process_tests TIER)
  foreach(test ${ARGN})
    string(REPLACE "+tls" "" script ${test})
    string(REPLACE "+" "_with_" name ${TIER}_${test})
    kv_python_test(${name} ${TIER} ${script}_test.py -v)
    if(NOT test STREQUAL script)
      set_property(TEST ${name} APPEND PROPERTY ENVIRONMENT KVD_E2E_TLS=1)
    endif()
  endforeach()
endfunction()

# Tests with real processes mostly wait. So a whole run starts with them, while this test compiles the
# others, which depend on it. A run of selected tiers does not include it.
cmake_host_system_information(RESULT cores QUERY NUMBER_OF_LOGICAL_CORES)
add_test(NAME build COMMAND nice -n 5 ${CMAKE_COMMAND} --build ${PROJECT_BINARY_DIR} --target tests -j ${cores} -- -k 0)
set_tests_properties(build PROPERTIES LABELS build)

foreach(folder base storage backup runtime raft replica kv watch cluster node kube auth http peers rpc limits
               admin monitor services config process client)
  add_subdirectory(unit/${folder})
endforeach()
foreach(folder sim fuzz e2e console move hostile compat chart monitoring docs bench
               tidy upgrade package)
  add_subdirectory(${folder})
endforeach()
