include(${CMAKE_CURRENT_SOURCE_DIR}/../script.cmake)

# With the mutants of the machine, for tests/sim/mutants.py.
add_library(kv_machine_fixture STATIC machine_fixture.cc model.cc)
target_include_directories(kv_machine_fixture PUBLIC ${PROJECT_SOURCE_DIR})
target_link_libraries(kv_machine_fixture PRIVATE kv_test_flags PUBLIC kv_kv_sim Catch2::Catch2)

kv_test(kv_machine_test LONG
  SRCS machine_test.cc maintenance_test.cc model_test.cc command_test.cc lessor_test.cc mvcc_test.cc
       rights_test.cc
  DEPS kv_machine_fixture
  LABELS unit)

kv_test(kv_machine_script_test
  SRCS script_test.cc
  DEPS kv_machine_fixture kv_script
  LABELS scripts)

# A benchmark of the time to apply a put and to serve a get.
add_executable(kv_machine_bench machine_bench.cc)
target_link_libraries(kv_machine_bench PRIVATE kv_test_flags kv_kv kv_allocator)
