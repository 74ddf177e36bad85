kv_test(base_test LABEL unit SRCS entry_test.cc DEPS kv_storage)
target_link_options(base_test PRIVATE LINKER:--wrap=crc32_iscsi)
add_subdirectory(runtime)
