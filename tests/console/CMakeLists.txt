# The web console in a real headless Chromium.
kvd_process_tests(e2e console)
