# A tier is a ctest label: unit scripts explore crash e2e compat chart (see README.md here).

# Adds the tests SCRIPT_test.py of the current folder, which start real processes. ALONE: whether no
# other test may run at the same time.
function(kvd_process_tests TIER ALONE)
  if(NOT KVD_GRPC)
    return()
  endif()
  foreach(script ${ARGN})
    add_test(NAME ${TIER}_${script}
      COMMAND python3 ${CMAKE_CURRENT_SOURCE_DIR}/${script}_test.py -v
      WORKING_DIRECTORY ${PROJECT_SOURCE_DIR})
    set_tests_properties(${TIER}_${script} PROPERTIES
      LABELS ${TIER} RUN_SERIAL ${ALONE} TIMEOUT 1200 SKIP_RETURN_CODE 77
      ENVIRONMENT "KVD_BIN=${CMAKE_RUNTIME_OUTPUT_DIRECTORY};PYTHONDONTWRITEBYTECODE=1")
  endforeach()
endfunction()

foreach(folder raft storage kv watch replica peers cluster kube server api client sim e2e hostile compat chart bench tidy)
  if(EXISTS ${CMAKE_CURRENT_SOURCE_DIR}/${folder}/CMakeLists.txt)
    add_subdirectory(${folder})
  endif()
endforeach()
