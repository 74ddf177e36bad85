if(NOT KVD_SANITIZE)
  kv_python_test(package_generated e2e generated_test.py -v)
endif()
kvd_process_tests(package files tour patroni)
