# Hostile clients against real processes, with an honest client beside each attack (siege.py). The
# honest client measures how long it waits.
kvd_process_tests(hostile ON connections commands descriptors peers reads)
