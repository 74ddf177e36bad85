// The values of all flags of kvctl. Commands share a field if their flags mean the same.
//
// The tables of flags have the default and the help text of each field. If a command does not have
// a flag, the field is false, zero or empty.
#pragma once

#include <cstdint>
#include <string>
#include <vector>

#include "absl/time/time.h"

namespace kv::kvctl {

struct Options {
  // The global flags.
  std::vector<std::string> endpoints;
  std::string context, write_out, cacert, cert, key, discovery_srv, discovery_srv_name;
  std::string user, password, password_file, password_command, auth_jwt_token, token_file;
  absl::Duration dial_timeout, command_timeout, keepalive_time, keepalive_timeout;
  int64_t max_request_bytes{}, max_recv_bytes{};
  bool help{}, yes{}, hex{}, debug{}, insecure_transport{}, insecure_skip_tls_verify{};
  bool insecure_discovery{}, insecure_credentials{};

  // The flags that select keys.
  std::string key_prefix;  // --prefix=TEXT sets this field, and the switch --prefix sets `prefix`.
  std::string consistency, order, sort_by, lease, min_size, max_size;
  int64_t rev{}, rev2{}, limit{}, depth{}, min_create_rev{}, max_create_rev{};
  int64_t min_mod_rev{}, max_mod_rev{};
  bool prefix{}, from_key{}, range{};

  // The flags for reading and writing keys.
  absl::Duration timeout;
  int64_t inflight{};
  bool keys_only{}, count_only{}, print_value_only{}, prev_kv{}, decode{}, long_format{}, sizes{};
  bool stream{}, progress_notify{}, skip_unreadable{}, interactive{}, physical{};
  bool ignore_value{}, ignore_lease{}, dry_run{}, in_parts{}, only_missing{}, without_lease{};

  // The flags for leases, locks and users.
  std::string owner, new_user_password;
  int64_t ttl{};
  bool keys{}, once{}, holder{}, listen{}, no_password{}, observe{}, detail{};

  // The flags for members, and those of top and check.
  std::string peer_urls, by, load, metrics_url;
  absl::Duration interval, duration;
  int64_t count{}, members{};
  bool cluster{}, learner{}, auto_compact{}, auto_defrag{};

  // The flags of init and cert.
  std::string dir, config_dir, backup_url;
  std::vector<std::string> san;
  int64_t days{};

  // The limits of a quota.
  std::string quota_bytes;
  int64_t quota_keys{}, writes_per_second{};

  // The flags for a second cluster.
  std::string dest_cacert, dest_cert, dest_key, dest_user, dest_password, dest_prefix;
  int64_t max_txn_ops{};
  bool dest_insecure_transport{}, no_dest_prefix{};

  // The flags for backups and snapshot files.
  std::string from_backup, key_file, cluster_id, scratch_dir, from_time, to_time, to, name;
  std::string data_dir, wal_dir, memory_map_size, initial_cluster, initial_cluster_token,
      initial_advertise_peer_urls;
  int64_t from_revision{}, to_revision{}, bump_revision{};
  bool mark_compacted{}, follow{}, skip_hash_check{}, force{};
};

}  // namespace kv::kvctl
