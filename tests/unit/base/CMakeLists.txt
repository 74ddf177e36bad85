kv_test(base_test LABEL unit SRCS entry_test.cc units_test.cc yaml_test.cc DEPS kv_storage kv_yaml)
target_link_options(base_test PRIVATE LINKER:--wrap=crc32_iscsi)
add_subdirectory(runtime)
