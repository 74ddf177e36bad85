// Everything that kvctl does differently when it is invoked as etcdctl or etcdutl, so that scripts
// written for those tools keep working.
#pragma once

#include <string_view>

namespace kv::kvctl {

// Returns "etcdctl" or "etcdutl" if the program was called by that name, and otherwise "kvctl".
std::string_view ProgramName();

// Each field names one difference. It is true as etcdctl or etcdutl, and false as kvctl.
class EtcdQuirks {
  const bool on_;  // Comes first, because it initializes the other fields.

 public:
  explicit EtcdQuirks(bool on) : on_(on) {}

  // The command line.

  // The commands, help and version are etcd's (see EtcdRoot), and -o is not short for --write-out.
  const bool etcd_commands = on_;
  // put, get, del and the lines of txn lack kvctl's additions, such as conditions and the guards
  // against deleting too much, and use only etcd's API.
  const bool basic_key_commands = on_;
  // A command's own flags may come before its name.
  const bool flags_before_command = on_;
  // Likely mistakes are accepted: extra arguments, negative numbers, flags that are repeated or
  // have no effect, reversed ranges, keys that look like patterns, and a watch program that doesn't
  // exist.
  const bool lenient_arguments = on_;
  // TTLs and sizes can't have a unit, as in 5m or 2Mi.
  const bool plain_numbers = on_;
  // `get --count-only` requires --write-out=fields.
  const bool count_needs_fields = on_;
  // KVCTL_… and KVD_… variables are ignored, ETCDCTL_… variables apply to any endpoints, and
  // `member add` prints ETCD_… variables.
  const bool etcd_variables = on_;
  // Contexts don't apply, so the kvctl commands that messages suggest always name their endpoints.
  const bool no_contexts = on_;

  // Standard input.

  // txn and `watch -i` parse as etcdctl does: they let doubtful lines pass, drop a last line that
  // has no line break, and report errors without a line number or a chance to retype the line. put
  // reads a value of any size.
  const bool lenient_input = on_;
  // A new password is the first line of input, whatever bytes it contains.
  const bool lenient_passwords = on_;
  // put waits for a missing value even on a terminal, and a password prompt reads even from a pipe.
  const bool stdin_is_always_read = on_;

  // Output.

  // A terminal gets the same output as a pipe, without confirmations, colours or progress bars.
  const bool ignores_terminal = on_;
  // Results look as they do in etcd's tools, which have fewer tables, ignore --write-out=json in
  // some commands, print nothing for a missing key, and report a restore on standard error.
  const bool etcd_output = on_;
  // Errors and warnings leave out kvctl's hints, such as the flag that the user may have meant.
  const bool terse_errors = on_;
  // An unknown command or flag exits with 1, a wrong password with 2, and a txn whose comparison
  // fails with 0.
  const bool etcd_exit_codes = on_;
  // If a kvd cluster has lost its quorum, errors point to `recover plan` instead of `status`.
  const bool suggests_recovery = on_;

  // Connections.

  // If TLS is not used at all, credentials also go to members that are not in --endpoints.
  const bool plaintext_credentials = on_;
  // Requests are limited to 2 MiB by default, whereas kvctl leaves the limit to the server.
  const bool limits_request_size = on_;
  // A refused connection is retried until --command-timeout instead of --dial-timeout.
  const bool waits_for_connection = on_;

  // Single commands.

  // lock doesn't supervise its program, so it passes on no signals and never stops it.
  const bool lock_never_signals = on_;
  // move-leader fails unless the leader is among the endpoints.
  const bool move_leader_needs_leader = on_;
  // The program of a watch gets the revision of the response instead of that of the event.
  const bool watch_passes_header_revision = on_;
  // The programs of `watch -i` inherit standard input, so they can consume its lines.
  const bool watch_shares_stdin = on_;
  // `watch -i` fails at the end of piped input instead of continuing to watch.
  const bool watch_ends_with_stdin = on_;
  // `snapshot restore` doesn't bump the revision by default.
  const bool restore_keeps_revisions = on_;
  // A restore writes to NAME.etcd by default, and puts kvd's files into a subdirectory.
  const bool restore_uses_etcd_layout = on_;
  // Without --initial-cluster, `snapshot restore` creates a single-member cluster.
  const bool restore_assumes_one_member = on_;
};

// The quirks of this process, which depend on ProgramName().
const EtcdQuirks& Quirks();

}  // namespace kv::kvctl
