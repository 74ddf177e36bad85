# Hostile clients against real processes, with an honest client beside each attack (siege.py). The
# honest client measures how long it waits.
kvd_process_tests(hostile ON connections commands descriptors floods frames handshakes json logins peers reads)
# The same attacks with TLS. The attackers are a user with a certificate and a single right, and a
# removed member that still has the peer secret.
kvd_process_tests(hostile ON connections+tls descriptors+tls floods+tls frames+tls peers+tls reads+tls)
# Malformed requests cause no load, so other tests may run beside this one.
kvd_process_tests(hostile OFF malformed)
