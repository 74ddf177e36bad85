# A tier is a ctest label; see README.md here.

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

foreach(folder raft storage kv auth watch replica peers cluster kube server api client sim fuzz e2e hostile compat chart bench tidy)
  if(EXISTS ${CMAKE_CURRENT_SOURCE_DIR}/${folder}/CMakeLists.txt)
    add_subdirectory(${folder})
  endif()
endforeach()

# Tests with real processes mostly wait, and they need only the target `programs`. So the default run
# starts with them, while the test `build` compiles the other tests. Those depend on it. A run of
# selected tests does not include it.
if(KVD_GRPC AND NOT KVD_SANITIZE)
  add_custom_target(programs DEPENDS kvd kvctl kvd_failpoints kvbench greet)
  cmake_host_system_information(RESULT cores QUERY NUMBER_OF_LOGICAL_CORES)
  add_test(NAME build COMMAND nice -n 19 ${CMAKE_COMMAND} --build ${PROJECT_BINARY_DIR} -j ${cores})
  set_tests_properties(build PROPERTIES TIMEOUT 5000)
endif()
