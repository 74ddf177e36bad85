kvd_process_tests(upgrade upgrade)
