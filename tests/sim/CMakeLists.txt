# Simulated clusters (README.md).
kv_module(sim
  SRCS blocking_sequence.cc client.cc cluster.cc history.cc invariants.cc member_port.cc native.cc
       replayable_rocksdb.cc scheduler.cc search_order.cc sim_disk.cc sim_network.cc sim_transport.cc watchers.cc
  COLD_SRCS backup_checker.cc backups.cc lockers.cc operators.cc platform.cc pods.cc pods_run.cc recovery_run.cc
       repair_run.cc retriers.cc run.cc run_api.cc run_faults.cc sick_run.cc swarm.cc tenants.cc
  DEPS kv_member kv_ops_backup kv_replica_peers kv_kv_watch kv_api_services kv_ops_monitor kv_fault_disk kv_describe
       kv_recovery_plan)

add_library(kvsim_main OBJECT kvsim.cc)
kv_test_settings(kvsim_main OFF kv_sim CLI11::CLI11)
add_executable(kvsim $<TARGET_OBJECTS:kv_sim> ${request_objects} $<TARGET_OBJECTS:kvsim_main>)
target_link_libraries(kvsim PRIVATE kv_sim kv_allocator)
# kvsim prints the commit from which it was built when a run fails.
add_custom_target(sim_commit
  COMMAND sh -c "git describe --always --dirty --abbrev=12 > '${PROJECT_BINARY_DIR}/sim_commit' 2>/dev/null || true"
  WORKING_DIRECTORY ${PROJECT_SOURCE_DIR} VERBATIM)
add_dependencies(kvsim sim_commit)
target_compile_definitions(kvsim_main PRIVATE KVD_COMMIT_FILE="${PROJECT_BINARY_DIR}/sim_commit")

if(KVD_SANITIZE MATCHES address)
  kv_add_test(sim_sanitized sim kvsim --seeds 1..40)
  foreach(mode pods recovery repair sick)
    kv_add_test(sim_${mode}_sanitized sim kvsim --${mode} --seeds 1..10)
  endforeach()
endif()

kv_test(checker_test LABEL unit SRCS checker_test.cc DEPS kv_sim)
kv_test(sim_test LABEL sim
  SRCS copied_disk_test.cc declared_users_test.cc failover_test.cc locks_test.cc pods_test.cc
       repair_test.cc restore_test.cc quota_use_test.cc scenario_test.cc slots_test.cc state_check_test.cc users_test.cc
  OBJECTS $<TARGET_OBJECTS:kv_sim> ${request_objects}
  DEPS kv_sim)
