# Simulated clusters (README.md). Everything here links the _sim variants of the modules, which are
# the product's code with MARK and MUTANT turned on.
kv_batches(sources sim
  scheduler.cc sim_disk.cc sim_network.cc sim_transport.cc history.cc search_order.cc invariants.cc cluster.cc client.cc
  swarm.cc run.cc run_faults.cc run_api.cc operators.cc member_port.cc platform.cc pods.cc pods_run.cc
  watchers.cc lockers.cc tenants.cc)
add_library(kv_sim STATIC ${sources})
target_link_libraries(kv_sim PRIVATE kv_test_flags
  PUBLIC kv_node_sim kv_peers_sim kv_watch_sim kv_services_sim kv_fault_disk kv_describe)
target_include_directories(kv_sim PUBLIC ${PROJECT_SOURCE_DIR})

add_executable(kvsim kvsim.cc)
target_link_libraries(kvsim PRIVATE kv_test_flags kv_sim CLI11::CLI11 kv_allocator)
set_target_properties(kvsim PROPERTIES KVD_STATIC_PROTOBUF ON)
# kvsim prints the commit from which it was built when a run fails.
add_custom_target(sim_commit
  COMMAND sh -c "git describe --always --dirty --abbrev=12 > '${PROJECT_BINARY_DIR}/sim_commit' 2>/dev/null || true"
  WORKING_DIRECTORY ${PROJECT_SOURCE_DIR} VERBATIM)
add_dependencies(kvsim sim_commit)
target_compile_definitions(kvsim PRIVATE KVD_COMMIT_FILE="${PROJECT_BINARY_DIR}/sim_commit")

# kvsim uses all cores, so nothing else runs at the same time (RUN_SERIAL).
add_test(NAME sim_explore COMMAND python3 tests/sim/sim_test.py
         WORKING_DIRECTORY ${PROJECT_SOURCE_DIR})
add_test(NAME sim_pods_explore COMMAND python3 tests/sim/sim_test.py --pods
         WORKING_DIRECTORY ${PROJECT_SOURCE_DIR})
set_tests_properties(sim_explore sim_pods_explore PROPERTIES
  LABELS sim RUN_SERIAL TRUE DEPENDS build)
if(KVD_SANITIZE)  # Compares with the release build, so `./dev test` runs it after both builds.
  add_test(NAME sim_compilers COMMAND python3 tests/sim/sim_test.py --compilers
           WORKING_DIRECTORY ${PROJECT_SOURCE_DIR})
  set_tests_properties(sim_compilers PROPERTIES LABELS compilers)
endif()

kv_test(checker_test TIER unit SRCS checker_test.cc DEPS kv_sim)
kv_test(sim_test TIER sim
  SRCS lease_reads_test.cc pods_test.cc restore_test.cc scenario_test.cc slots_test.cc users_test.cc
  DEPS kv_sim)
