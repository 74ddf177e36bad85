kvd_process_tests(e2e releases)
kvd_process_tests(upgrade upgrade)
