kv_test_library(machine_fixture LONG SRCS machine_fixture.cc model.cc DEPS kv_kv Catch2::Catch2)

kv_test(kv_test LABEL unit
  SRCS command_test.cc deleted_keys_test.cc expiry_budget_test.cc lessor_test.cc machine_test.cc
       maintenance_test.cc model_test.cc mvcc_test.cc
       lease_owners_test.cc long_keys_test.cc permissions_test.cc quota_test.cc read_ahead_test.cc scan_cache_test.cc
       script_test.cc sessions_test.cc ttl_leases_test.cc users_test.cc
  OBJECTS $<TARGET_OBJECTS:kv_machine_fixture> $<TARGET_OBJECTS:kv_kv> $<TARGET_OBJECTS:kv_mvcc>
  DEPS kv_machine_fixture kv_script)
# It asks jemalloc for its peak, so the sanitizers must not run it.
kv_test(worst_entry_test LABEL costs SRCS worst_entry_test.cc DEPS kv_machine_fixture)
add_subdirectory(watch)
