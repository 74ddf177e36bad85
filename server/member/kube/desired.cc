#include "server/member/kube/desired.h"

#include <fmt/format.h>

#include <nlohmann/json.hpp>
#include <optional>

#include "base/status.h"
#include "base/text.h"

namespace kv::kube {
namespace {

using cluster::DesiredCount;

// A replica count above this must be a mistake, because no cluster can have that many members.
constexpr uint64_t kReplicasMax = 1000;

DesiredCount Unknown(std::string reason) {
  return {.kind = DesiredCount::Kind::kUnknown, .reason = std::move(reason)};
}

// Returns the command that unblocks a stuck rolling update. The update waits for each pod to become
// ready, but initial members become ready only when all are running, so an old pod that can't start
// causes a deadlock. kvd has no permission to delete pods, so the operator has to.
std::string FinishUpdateCommand(const nlohmann::json& set) {
  const auto at = [&set](const char* pointer, auto absent) {
    return set.value(nlohmann::json::json_pointer(pointer), absent);
  };
  try {
    // There is no command to suggest if a pod is ready, if all pods are already updated, or if a
    // partition deliberately holds some pods back.
    if (at("/status/readyReplicas", 0) > 0 ||
        at("/status/updatedReplicas", 0) >= at("/status/replicas", 0) ||
        at("/spec/updateStrategy/rollingUpdate/partition", 0) > 0) {
      return "";
    }
    std::string selector;
    for (const auto& [label, value] : set.at("spec").at("selector").at("matchLabels").items()) {
      selector += fmt::format("{}={},", label, value.get<std::string>());
    }
    return fmt::format("kubectl -n {} delete pod -l '{}controller-revision-hash!={}'",
                       at("/metadata/namespace", ""), selector, at("/status/updateRevision", ""));
  } catch (const nlohmann::json::exception&) {
    return "";
  }
}

DesiredCount ReadSpec(const std::string& body) {
  const nlohmann::json object = nlohmann::json::parse(body, nullptr, /*allow_exceptions=*/false);
  const auto number = [&object](const char* pointer) -> std::optional<uint64_t> {
    const nlohmann::json::json_pointer at(pointer);
    if (!object.contains(at) || !object[at].is_number_integer() || object[at] < 0) return {};
    return object[at].get<uint64_t>();
  };
  if (!object.is_object()) return Unknown("the API server's response is not a JSON object");
  if (object.contains(nlohmann::json::json_pointer("/metadata/deletionTimestamp"))) {
    return {.kind = DesiredCount::Kind::kEnding, .reason = "the StatefulSet is being deleted"};
  }
  const std::optional<uint64_t> replicas = number("/spec/replicas");
  if (!replicas || *replicas > kReplicasMax) {
    return Unknown("the API server's response has no valid spec.replicas");
  }
  return {.kind = DesiredCount::Kind::kCount,
          .count = *replicas,
          .first = number("/spec/ordinals/start").value_or(0),
          .finish_update = FinishUpdateCommand(object)};
}

DesiredCount ReadNumberFile(const std::string& path) {
  const std::optional<std::string> text = ReadPlatformFile(path);
  if (!text) return Unknown(fmt::format("cannot read {}", path));
  const std::optional<uint64_t> count = ParseNumber<uint64_t>(*text);
  if (!count || *count > kReplicasMax) {
    return Unknown(fmt::format("{} must contain an integer from 0 to {}", path, kReplicasMax));
  }
  return {.kind = DesiredCount::Kind::kCount, .count = *count};
}

}  // namespace

DesiredCount ReadStatefulSet(const absl::StatusOr<ApiResponse>& answer) {
  if (!answer.ok()) return Unknown(std::string(Message(answer.status())));
  switch (answer->code) {
    case 200:
      return ReadSpec(answer->body);
    case 404:
      return {.kind = DesiredCount::Kind::kEnding, .reason = "the StatefulSet does not exist"};
    case 401:
    case 403:
      return {.kind = DesiredCount::Kind::kDenied, .reason = Describe(*answer)};
    default:
      return Unknown(fmt::format("the API server returned {}", Describe(*answer)));
  }
}

StatefulSetReplicas::StatefulSetReplicas(ApiClient* client, std::string_view name_space,
                                         std::string_view name)
    : client_(client),
      path_(fmt::format("/apis/apps/v1/namespaces/{}/statefulsets/{}", name_space, name)) {}

void StatefulSetReplicas::Read(absl::AnyInvocable<void(DesiredCount) &&> done) {
  client_->Get(path_, [done = std::move(done)](absl::StatusOr<ApiResponse> answer) mutable {
    std::move(done)(ReadStatefulSet(answer));
  });
}

void ReplicasFile::Read(absl::AnyInvocable<void(DesiredCount) &&> done) {
  worker_.Run([this] { return ReadNumberFile(path_); }, std::move(done));
}

}  // namespace kv::kube
