# What the docs of the last release describe, and this release breaks on purpose. Empty the list when last-release.txt changes.
#
#   test       the test in this folder that runs the case
#   case       what fails: an example, a flag, or a test of the last release, as the failure message names it
#   error      a pattern for its output, so that a failure for another reason doesn't count
#   changelog  words from its entry under "Breaking changes", which gives the upgrade step
#
# For behavior that the docs describe only in words, `case` is a script of your own, and `page` and `says` quote the docs.

- test: test_the_flags_and_their_defaults
  case: --restore-bump-revision
  error: the default was 1000000000
  changelog: A restore or forced recovery takes its first revision from the time

- test: test_the_statements
  page: docs/operate/backup.md
  says: Without a key, anyone with access to the bucket can read the backup.
  case: kvd --backup-url file://$PWD --dry-run
  error: --backup-key-file
  changelog: "`--backup-url` requires `--backup-key-file`"

- test: test_the_statements
  page: docs/operate/cluster.md
  says: Members listen on all interfaces
  case: kvd --join 192.0.2.1,192.0.2.2,192.0.2.3 --name 192.0.2.1 --dry-run
  error: --listen-client-urls
  changelog: "`--join` listens only on the member's listed address and loopback"

- test: test_the_statements
  page: docs/reference/kvctl.md
  says: keep the key's current expiry, if it has one
  case: kvctl put missing value --keep-ttl
  error: (?i)not found|exist
  changelog: "`kvctl put --keep-ttl` fail if the key doesn't exist"

- test: test_the_statements
  page: docs/operate/upgrade.md
  says: "`--shutdown-leave-timeout` are ignored with a warning"
  case: kvd --shutdown-leave-timeout=45s --dry-run
  error: unknown flag
  changelog: The [flags that 0.4.0 removed](#flag-changes) are now unknown

- test: test_the_statements
  page: docs/operate/upgrade.md
  says: "`--bootstrap-on-total-loss=reinitialize` is ignored with a warning"
  case: kvd --bootstrap-on-total-loss=reinitialize --dry-run
  error: reinitialize
  changelog: "`--bootstrap-on-total-loss=reinitialize` are rejected"

- test: test_the_statements
  page: docs/operate/upgrade.md
  says: "`cluster forget` is now `recover forget`. | The old name still works."
  case: kvctl cluster forget --help | grep 'cluster id'
  error: (?i)unknown command
  changelog: "`kvctl cluster forget` is gone"

- test: test_the_statements
  page: docs/develop/kvctl.md
  says: No endpoint is reachable (commands inherited from etcdctl return 1 instead)
  case: KVCTL_ENDPOINTS=unix://$PWD/missing kvctl get k --dial-timeout=100ms || code=$?; echo "exit code $code"; test $code = 1
  error: exit code 2
  changelog: An unreachable or leaderless cluster is 2
