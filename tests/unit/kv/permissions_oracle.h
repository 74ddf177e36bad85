// A simple model of users and roles, and random commands for it. It decides by trying every key of
// a small key space, and shares no code with server/kv/permissions.cc.
#pragma once

#include <algorithm>
#include <array>
#include <functional>
#include <map>
#include <set>
#include <string>
#include <utility>
#include <vector>

#include "proto/etcd/rpc.pb.h"
#include "proto/internal/command.pb.h"
#include "server/kv/users.h"

namespace kv::test {

struct Keys {  // As in a request.
  std::string key;
  std::string end = {};
  friend auto operator<=>(const Keys&, const Keys&) = default;
};

// What a request reads and writes.
struct Needs {
  std::vector<Keys> reads = {};
  std::vector<Keys> writes = {};
  std::vector<int64_t> leases = {};
};

struct PermissionsOracle {
  static bool Contains(const Keys& keys, const std::string& key) {
    if (keys.end.empty()) return key == keys.key;
    return key >= keys.key && (keys.end[0] == '\0' || key < keys.end);
  }
  bool May(const std::string& user, int type, const Keys& keys) const {
    // Requests name only single letters, so one longer key stands for all between two letters.
    static const std::array<std::string, 10> space = {"a",  "a+", "b",  "b+", "c",
                                                      "c+", "d",  "d+", "e",  "e+"};
    return !enabled || std::ranges::all_of(space, [&](const std::string& key) {
      return !Contains(keys, key) || std::ranges::any_of(permissions, [&](const auto& each) {
        const auto& [role, range] = each.first;
        return (each.second == type || each.second == authpb::Permission::READWRITE) &&
               Contains(range, key) && granted.contains({user, role});
      });
    });
  }
  bool May(const std::string& user, Needs needs) const {
    for (const auto& [key, lease] : attached) {
      if (std::ranges::count(needs.leases, lease) > 0) needs.writes.push_back({key});
    }
    const auto all = [&](const std::vector<Keys>& list, int type) {
      return std::ranges::all_of(list, [&](const Keys& keys) { return May(user, type, keys); });
    };
    return all(needs.reads, authpb::Permission::READ) &&
           all(needs.writes, authpb::Permission::WRITE);
  }

  bool enabled = true;
  std::set<std::pair<std::string, std::string>> granted;    // User and role.
  std::map<std::pair<std::string, Keys>, int> permissions;  // By role and keys.
  std::map<std::string, int64_t> attached;                  // The lease of each key that has one.
};

class PermissionsDice {
 public:
  explicit PermissionsDice(std::function<uint64_t(uint64_t)> below) : below_(std::move(below)) {}

  static std::string Command(kvd::internal::Kind kind, const google::protobuf::MessageLite& body) {
    return EncodeCommand(kind, body.SerializeAsString());
  }
  // The commands that lead to the state of a new PermissionsOracle. Users and roles are named 0, 1
  // and 2.
  static std::vector<std::string> Setup() {
    std::vector<std::string> commands;
    kvd::internal::Password user;
    commands.push_back(Command(kvd::internal::ROOT_PASSWORD, user));
    for (const char* name : {"0", "1", "2"}) {
      user.set_user(name);
      commands.push_back(Command(kvd::internal::USER_ADD, user));
      etcdserverpb::AuthRoleAddRequest role;
      role.set_name(name);
      commands.push_back(Command(kvd::internal::ROLE_ADD, role));
    }
    return commands;
  }

  std::string Name() { return std::to_string(below_(3)); }
  std::string Key() { return {static_cast<char>('a' + below_(4))}; }
  Keys Range() {
    Keys keys{Key()};
    const uint64_t shape = below_(5);
    if (shape == 0) keys.end.push_back('\0');
    if (shape > 2)
      keys.end.push_back(std::min('e', static_cast<char>(keys.key[0] + (shape == 3 ? 1 : 2))));
    return keys;
  }

  struct Change {
    std::string command;
    std::function<void(PermissionsOracle&)> effect;
  };
  Change DrawChange() {
    const std::string user = Name();
    const std::string role = Name();
    const Keys keys = Range();
    const uint64_t choice = below_(40);
    if (choice < 5) {
      const bool on = choice > 0;
      return {EncodeCommand(on ? kvd::internal::AUTH_ENABLE : kvd::internal::AUTH_DISABLE, ""),
              [=](PermissionsOracle& oracle) { oracle.enabled = on; }};
    }
    if (choice < 12) {
      etcdserverpb::AuthUserGrantRoleRequest grant;
      grant.set_user(user);
      grant.set_role(role);
      return {Command(kvd::internal::USER_GRANT_ROLE, grant),
              [=](PermissionsOracle& oracle) { oracle.granted.emplace(user, role); }};
    }
    if (choice < 16) {
      etcdserverpb::AuthUserRevokeRoleRequest revoke;
      revoke.set_name(user);
      revoke.set_role(role);
      return {Command(kvd::internal::USER_REVOKE_ROLE, revoke),
              [=](PermissionsOracle& oracle) { oracle.granted.erase({user, role}); }};
    }
    if (choice < 24) {
      etcdserverpb::AuthRoleGrantPermissionRequest grant;
      const auto type = static_cast<authpb::Permission::Type>(below_(3));
      grant.set_name(role);
      Set(*grant.mutable_perm(), keys).set_permtype(type);
      return {Command(kvd::internal::ROLE_GRANT_PERMISSION, grant),
              [=](PermissionsOracle& oracle) { oracle.permissions[{role, keys}] = type; }};
    }
    etcdserverpb::AuthRoleRevokePermissionRequest revoke;
    Set(revoke, keys).set_role(role);
    return {Command(kvd::internal::ROLE_REVOKE_PERMISSION, revoke),
            [=](PermissionsOracle& oracle) { oracle.permissions.erase({role, keys}); }};
  }

  // These add to `needs`. A put attaches its key to a lease from 1 to `leases`, or to none.
  etcdserverpb::PutRequest DrawPut(Needs& needs, uint64_t leases) {
    etcdserverpb::PutRequest put;
    put.set_key(needs.writes.emplace_back(Keys{Key()}).key);
    put.set_prev_kv(below_(3) == 0);
    put.set_lease(static_cast<int64_t>(below_(leases + 1)));
    if (put.prev_kv()) needs.reads.push_back({put.key()});
    if (put.lease() != 0) needs.leases.push_back(put.lease());
    return put;
  }
  etcdserverpb::TxnRequest DrawTxn(Needs& needs, uint64_t leases) {
    etcdserverpb::TxnRequest txn;
    if (below_(4) == 0) Set(*txn.add_compare(), needs.reads.emplace_back(Range()));
    for (auto* ops : {txn.mutable_success(), txn.mutable_failure()}) {
      const uint64_t choice = below_(6);
      if (choice == 0) *ops->Add()->mutable_request_txn() = DrawTxn(needs, leases);
      if (choice == 1) *ops->Add()->mutable_request_put() = DrawPut(needs, leases);
      if (choice == 2) Set(*ops->Add()->mutable_request_range(), needs.reads.emplace_back(Range()));
      if (choice != 3) continue;
      auto& deletion =
          Set(*ops->Add()->mutable_request_delete_range(), needs.writes.emplace_back(Range()));
      deletion.set_prev_kv(below_(2) == 0);
      if (deletion.prev_kv()) needs.reads.push_back(needs.writes.back());
    }
    return txn;
  }

 private:
  template <typename Message>
  static Message& Set(Message& message, const Keys& keys) {
    message.set_key(keys.key);
    message.set_range_end(keys.end);
    return message;
  }

  const std::function<uint64_t(uint64_t)> below_;
};

}  // namespace kv::test
