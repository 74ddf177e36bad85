# Hostile clients against real processes, with an honest client beside each attack (siege.py).
kvd_process_tests(hostile commands handshakes json logins malformed)
# These attacks run without and with TLS. With TLS, the attackers are a user with a certificate and a
# single right, and a removed member that still has the peer secret. Sanitizers are slow, so they get
# only that variant, which reaches more code.
if(NOT KVD_SANITIZE)
  kvd_process_tests(hostile connections descriptors floods frames peers reads)
endif()
kvd_process_tests(hostile connections+tls descriptors+tls floods+tls frames+tls peers+tls reads+tls)
# Other tests run beside an attack, but no second attack, because each may take both cores.
# One after another, the attacks take longer than any other test, so they start first.
get_directory_property(attacks TESTS)
set_tests_properties(${attacks} PROPERTIES RESOURCE_LOCK attack COST 1000)
