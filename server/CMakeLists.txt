foreach(folder raft net replica kv api member ops app)
  add_subdirectory(${folder})
endforeach()

add_library(kvd_main OBJECT main.cc)
kv_fast_build(kvd_main ON)
target_link_libraries(kvd_main PRIVATE kv_flags kv_app)
add_executable(kvd ${request_objects} $<TARGET_OBJECTS:kvd_main>)
target_link_libraries(kvd PRIVATE kv_app kv_allocator)

# The same program with the failpoints of base/failpoint.h: the files that contain failpoints are
# compiled again. The program has its own folder, from which an image can be packed.
add_executable(kvd_failpoints EXCLUDE_FROM_ALL $<TARGET_OBJECTS:kvd_main>
  member/data_directory.cc member/membership/marker_keeper.cc member/bootstrap_driver.cc)
target_compile_definitions(kvd_failpoints PRIVATE KVD_FAILPOINTS=1)
target_compile_options(kvd_failpoints PRIVATE -O0)
kv_fast_build(kvd_failpoints ON)
target_link_libraries(kvd_failpoints PRIVATE kv_flags kv_app kv_allocator)
set_target_properties(kvd_failpoints PROPERTIES
  OUTPUT_NAME kvd RUNTIME_OUTPUT_DIRECTORY ${PROJECT_BINARY_DIR}/failpoints)

# The same program as later releases, for tests/system/upgrade. kvd_next has one more machine version.
# kvd_after_next has two more, and has dropped those of kvd.
foreach(program kvd_next kvd_after_next)
  add_executable(${program} EXCLUDE_FROM_ALL $<TARGET_OBJECTS:kvd_main> kv/cluster_version.cc)
  string(TOUPPER ${program} macro)
  target_compile_definitions(${program} PRIVATE ${macro})
  target_link_libraries(${program} PRIVATE kv_flags kv_app kv_allocator)
endforeach()
