// Users whose credentials are revoked while they read, and the check that they read nothing new.
//
// An administrator adds one user after the other. Each user logs in with a password, and reads with
// its tokens through all members: single keys, lists, streamed lists, watches and the election.
// After a while the administrator revokes its role, changes its password or deletes it. The user
// keeps its streams and goes on trying, also with new logins.
#pragma once

#include <cstdint>
#include <deque>
#include <functional>
#include <optional>
#include <string>
#include <vector>

#include "tests/sim/cluster.h"

namespace kv::sim {

class Tenants {
 public:
  explicit Tenants(Cluster* cluster) : cluster_(cluster), scheduler_(cluster->scheduler()) {}
  // Enables users, and runs the cluster until that is done. With `native`, users also call
  // kvd.v1.KV.
  void Start(bool native);
  void Stop();

  // Returns the first user that has read a revision after its revocation, or nothing.
  std::optional<std::string> Check() const;

 private:
  struct Tenant {
    std::string name;
    std::vector<std::string> tokens{};
    std::vector<std::shared_ptr<SimCall>> streams{};
    int64_t newest_read = 0;  // The newest revision of which it has received data.
    bool late_grant = false;  // An attempt to grant its role has failed, and may still take effect.
    std::string revoked_by{};
    int64_t revoked_at = INT64_MAX;  // The revision of the store then, or a later one.
  };
  struct Change {
    std::string method;  // Of the service Auth.
    std::string request;
    bool* late_effect = nullptr;  // Set if an attempt fails.
  };

  // Repeats the change until it is made. `then` gets a revision at which it was.
  void Administer(const Change& change, const std::function<void(int64_t revision)>& then);
  void AddTenant();
  void Revoke(Tenant& tenant);
  void Act(Tenant& tenant);
  void LogIn(Tenant& tenant, MemberPort& port);
  void ReadNative(Tenant& tenant, MemberPort& port, api::Call call);
  void Read(Tenant& tenant, MemberPort& port, api::Call call);
  void OpenStream(Tenant& tenant, MemberPort& port, api::Call call);

  Cluster* const cluster_;
  Scheduler& scheduler_;
  std::deque<Tenant> tenants_;
  bool native_ = false;
  bool stopped_ = false;
};

}  // namespace kv::sim
