# With the mutants of the machine, for tests/sim/mutants.py.
kv_test_library(machine_fixture LONG SRCS machine_fixture.cc model.cc DEPS kv_kv_sim Catch2::Catch2)

kv_test(kv_test TIER unit
  SRCS command_test.cc lessor_test.cc machine_test.cc maintenance_test.cc model_test.cc mvcc_test.cc
       rights_test.cc script_test.cc
  DEPS kv_machine_fixture kv_script)

# A benchmark of the time to apply a put and to serve a get.
add_executable(kv_machine_bench machine_bench.cc)
target_link_libraries(kv_machine_bench PRIVATE kv_test_flags kv_kv kv_allocator)
