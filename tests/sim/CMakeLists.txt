# Simulated clusters (README.md).
kv_module(sim SRCS
  scheduler.cc sim_disk.cc sim_network.cc sim_transport.cc history.cc search_order.cc invariants.cc cluster.cc client.cc
  swarm.cc run.cc run_faults.cc run_api.cc operators.cc member_port.cc platform.cc pods.cc pods_run.cc
  watchers.cc lockers.cc tenants.cc replayable_rocksdb.cc blocking_sequence.cc
  backup_checker.cc backups.cc
  ALONE recovery_run.cc repair_run.cc
  DEPS kv_node kv_replay kv_peers kv_watch kv_services kv_fault_disk kv_describe)

add_executable(kvsim)
kv_test_sources(kvsim OFF kvsim.cc)
target_link_libraries(kvsim PRIVATE kv_test_flags kv_sim CLI11::CLI11 kv_allocator)
set_target_properties(kvsim PROPERTIES KVD_STATIC_PROTOBUF ON)
# kvsim prints the commit from which it was built when a run fails.
add_custom_target(sim_commit
  COMMAND sh -c "git describe --always --dirty --abbrev=12 > '${PROJECT_BINARY_DIR}/sim_commit' 2>/dev/null || true"
  WORKING_DIRECTORY ${PROJECT_SOURCE_DIR} VERBATIM)
add_dependencies(kvsim sim_commit)
target_compile_definitions(kvsim PRIVATE KVD_COMMIT_FILE="${PROJECT_BINARY_DIR}/sim_commit")

if(KVD_SANITIZE MATCHES address)
  add_dependencies(tests kvsim)
  kv_add_test(sim_sanitized sim $<TARGET_FILE:kvsim> --seeds 1..40)
  kv_add_test(sim_pods_sanitized sim $<TARGET_FILE:kvsim> --pods --seeds 1..10)
  kv_add_test(sim_recovery_sanitized sim $<TARGET_FILE:kvsim> --recovery --seeds 1..10)
  kv_add_test(sim_repair_sanitized sim $<TARGET_FILE:kvsim> --repair --seeds 1..10)
elseif(NOT KVD_SANITIZE)
  add_dependencies(tests kvsim)
  kv_add_test(sim_explore sim python3 tests/sim/sim_test.py)
  kv_add_test(sim_pods_explore sim python3 tests/sim/sim_test.py --pods)
  kv_add_test(sim_backups_explore sim python3 tests/sim/sim_test.py --backups)
  kv_add_test(sim_recovery_explore sim python3 tests/sim/sim_test.py --recovery)
  kv_add_test(sim_repair_explore sim python3 tests/sim/sim_test.py --repair)
  set_tests_properties(sim_explore PROPERTIES COST 100)  # The longest test must not start last.
  kv_add_test(sim_compilers compilers python3 tests/sim/sim_test.py --compilers)
  kv_add_test(sim_mutants mutants python3 tests/sim/mutants.py)
endif()

kv_test(checker_test TIER unit SRCS checker_test.cc DEPS kv_sim)
kv_test(sim_test TIER sim
  SRCS failover_test.cc lease_reads_test.cc pods_test.cc repair_test.cc restore_test.cc scenario_test.cc
       slots_test.cc users_test.cc
       copied_disk_test.cc
  DEPS kv_sim)
