kv_test_library(script SRCS script.cc)
kv_module(fault_disk SRCS fault_disk.cc DEPS kv_wal_prefill RocksDB::rocksdb fmt::fmt)
kv_test_library(crash LONG SRCS crash.cc DEPS kv_fault_disk Catch2::Catch2)
