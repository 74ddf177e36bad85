# End-to-end tests with real processes, in Python (standard library only).
kvd_process_tests(e2e
  cluster basics process import export buckets etcdctl compare tools kvctl watch leases locks members join links faults
  limits space memory backup continuous_backup restore owner founding pods recover tls peer_tls chains
  users json json_compare users_commands settings deployments logs browse monitor
  cluster_of_one repair backups_page damage_spread self_repair)
kvd_process_tests(damage damage_sweep)
kvd_process_tests(s3 seaweed)
