// Reads and updates a Kubernetes Secret whose content the members generate.
//
// The Helm chart creates the Secret without data, so that reapplying the chart does not reset it;
// this class only updates it. Callbacks run on the Worker. Errors never contain secret data.
#pragma once

#include <map>
#include <string>
#include <string_view>

#include "server/member/kube/api_client.h"

namespace kv::kube {

class Secret {
 public:
  struct Content {
    std::map<std::string, std::string> data;
    std::string version;  // The resource version.
  };
  using Done = absl::AnyInvocable<void(absl::StatusOr<Content>) &&>;

  // `client` must outlive this object.
  Secret(ApiClient* client, std::string_view name_space, std::string_view name);

  void Read(Done done);
  // Sets the entries of `content`, and returns the new content. Fails with ABORTED if the stored
  // version is no longer `content.version`.
  void Write(const Content& content, Done done);
  // Stores a public value, such as a CA certificate, in the ConfigMap that has the same name as the
  // Secret. Skips the write if the value is already there.
  void Publish(const std::string& key, const std::string& value,
               absl::AnyInvocable<void(absl::Status) &&> done);
  const std::string& name() const { return name_; }

 private:
  ApiClient* const client_;
  const std::string name_;
  const std::string path_;
  const std::string config_map_path_;
};

}  // namespace kv::kube
