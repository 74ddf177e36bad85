kvd_process_tests(upgrade OFF upgrade)
