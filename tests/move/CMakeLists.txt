# The move from etcd to kvd and back, with real processes.
kvd_process_tests(e2e move)
foreach(version 3.4 3.5 3.6 3.7)
  kv_python_test(move_round_trip_${version} move round_trip_test.py ${version} -v)
endforeach()
