#include "server/member/kube/marker.h"

#include <fmt/format.h>
#include <fmt/ranges.h>

#include <algorithm>
#include <filesystem>
#include <nlohmann/json.hpp>
#include <set>
#include <utility>

#include "base/status.h"
#include "base/text.h"

namespace kv::kube {
namespace {

using cluster::BootstrapMarker;

// Returns the string at the JSON pointer `pointer`, or an empty string if there is none.
std::string Text(const nlohmann::json& object, const char* pointer) {
  const nlohmann::json::json_pointer at(pointer);
  return object.contains(at) && object[at].is_string() ? object[at].get<std::string>() : "";
}

// Returns 0 if the text is not a hexadecimal id.
uint64_t ReadId(std::string_view text) { return ParseNumber<uint64_t>(text, 16).value_or(0); }

absl::StatusOr<BootstrapMarker> Parse(std::string_view name, const std::string& body) {
  const nlohmann::json object = nlohmann::json::parse(body, nullptr, /*allow_exceptions=*/false);
  BootstrapMarker marker;
  if (object.is_object()) marker.version = Text(object, "/metadata/resourceVersion");
  if (marker.version.empty()) {
    return Unavailable("the API server returned the ConfigMap {} without a resourceVersion", name);
  }
  const std::string id = Text(object, "/data/clusterId");
  const std::string phase = Text(object, "/data/phase");
  const std::string superseded = Text(object, "/data/superseded");
  const bool names_cluster = !id.empty() || !phase.empty();
  marker.cluster_id = ReadId(id);
  for (const std::string& each : SplitAtCommas(superseded))
    marker.superseded.push_back(ReadId(each));
  const bool valid =
      !names_cluster || (marker.cluster_id != 0 && (phase == "forming" || phase == "formed"));
  if (!valid || std::ranges::count(marker.superseded, 0U) > 0) {
    return DataLoss(
        "the ConfigMap {} has invalid values: clusterId=\"{}\" phase=\"{}\" superseded=\"{}\"; if "
        "it was edited, restore the old values",
        name, id, phase, superseded);
  }
  if (!names_cluster) return marker;
  marker.phase =
      phase == "formed" ? BootstrapMarker::Phase::kFormed : BootstrapMarker::Phase::kForming;
  return marker;
}

// Returns the cluster that the marker names or, after `kvctl recover forget`, named last. Returns 0
// if it has never named one.
uint64_t LatestCluster(const BootstrapMarker& marker) {
  if (marker.cluster_id != 0 || marker.superseded.empty()) return marker.cluster_id;
  return marker.superseded.back();
}

// Returns the normalized path with a trailing slash, so that starts_with matches only whole path
// components.
std::string AsDirectory(const std::string& path) {
  return (std::filesystem::path(path) / "").lexically_normal();
}

}  // namespace

bool KeepsDataInEmptyDir(const std::string& statefulset, const std::string& data_dir) {
  const std::string directory = AsDirectory(data_dir);
  try {
    const nlohmann::json spec = nlohmann::json::parse(statefulset).at("spec");
    if (!spec.value("volumeClaimTemplates", nlohmann::json()).empty()) return false;
    const nlohmann::json& pod = spec.at("template").at("spec");
    std::set<std::string> empty_dirs;
    for (const nlohmann::json& volume : pod.at("volumes")) {
      if (volume.contains("emptyDir")) empty_dirs.insert(Text(volume, "/name"));
    }
    // kvd doesn't know which container it runs in, so check all containers. Every mount that
    // contains the data directory or lies inside it must be an emptyDir.
    bool mounted = false;
    for (const nlohmann::json& container : pod.at("containers")) {
      for (const nlohmann::json& mount : container.value("volumeMounts", nlohmann::json())) {
        const std::string path = AsDirectory(Text(mount, "/mountPath"));
        if (!directory.starts_with(path) && !path.starts_with(directory)) continue;
        if (!empty_dirs.contains(Text(mount, "/name"))) return false;
        mounted = mounted || directory.starts_with(path);
      }
    }
    return mounted;
  } catch (const nlohmann::json::exception&) {
    return false;
  }
}

ConfigMapMarker::ConfigMapMarker(ApiClient* client, Options options)
    : client_(client),
      options_(std::move(options)),
      path_(
          fmt::format("/api/v1/namespaces/{}/configmaps/{}", options_.name_space, options_.name)) {}

absl::Status ConfigMapMarker::Check(const absl::StatusOr<ApiResponse>& answer) const {
  if (!answer.ok() || answer->code == 200) return answer.status();
  if (answer->code == 409)
    return Aborted("another process changed the ConfigMap {}", options_.name);
  if (answer->code != 404) {
    return Unavailable("cannot access the ConfigMap {}: {}", options_.name, Describe(*answer));
  }
  return NotFound(
      "the ConfigMap {0}, which records whether a cluster exists, is missing. Next: if there has "
      "never been a cluster, run \"kubectl create configmap -n {1} {0}\". Otherwise, run that "
      "command with the cluster's ID: "
      "--from-literal=clusterId=ID --from-literal=phase=formed",
      options_.name, options_.name_space);
}

void ConfigMapMarker::Read(absl::AnyInvocable<void(absl::StatusOr<BootstrapMarker>) &&> done) {
  client_->Get(path_, [this, done = std::move(done)](const auto& answer) mutable {
    const absl::Status status = Check(answer);
    std::move(done)(status.ok() ? Parse(options_.name, answer->body) : status);
  });
}

void ConfigMapMarker::ReadStored(absl::AnyInvocable<void(absl::StatusOr<Stored>) &&> done) {
  const auto parse = [this](const absl::StatusOr<ApiResponse>& answer) -> absl::StatusOr<Stored> {
    RETURN_IF_ERROR(Check(answer));
    ASSIGN_OR_RETURN(BootstrapMarker marker, Parse(options_.name, answer->body));
    const nlohmann::json object =
        nlohmann::json::parse(answer->body, nullptr, /*allow_exceptions=*/false);
    return Stored{std::move(marker), ReadId(Text(object, "/data/defaultAuthCluster"))};
  };
  client_->Get(path_, [parse, done = std::move(done)](const auto& answer) mutable {
    std::move(done)(parse(answer));
  });
}

void ConfigMapMarker::HasDefaultAuth(uint64_t cluster_id,
                                     absl::AnyInvocable<void(absl::StatusOr<bool>) &&> done) {
  ReadStored([cluster_id, done = std::move(done)](const absl::StatusOr<Stored>& stored) mutable {
    if (!stored.ok()) return std::move(done)(stored.status());
    std::move(done)(stored->default_auth_cluster == cluster_id);
  });
}

void ConfigMapMarker::SetDefaultAuth(uint64_t cluster_id, bool on,
                                     absl::AnyInvocable<void(absl::Status) &&> done) {
  ReadStored([=, this, done = std::move(done)](const absl::StatusOr<Stored>& stored) mutable {
    if (!stored.ok()) return std::move(done)(stored.status());
    const uint64_t latest = LatestCluster(stored->marker);
    if ((latest != 0 && latest != cluster_id) || (stored->default_auth_cluster == cluster_id) == on)
      return std::move(done)(absl::OkStatus());
    nlohmann::json patch = {{"metadata", {{"resourceVersion", stored->marker.version}}}};
    patch["data"]["defaultAuthCluster"] =
        on ? nlohmann::json(fmt::format("{:x}", cluster_id)) : nlohmann::json();
    client_->Patch(path_, patch.dump(), [this, done = std::move(done)](const auto& answer) mutable {
      std::move(done)(Check(answer));
    });
  });
}

void ConfigMapMarker::ReadStorage(absl::AnyInvocable<void(Storage) &&> done) {
  const std::string path = fmt::format("/apis/apps/v1/namespaces/{}/statefulsets/{}",
                                       options_.name_space, options_.statefulset);
  client_->Get(path, [this, done = std::move(done)](const auto& answer) mutable {
    if (!answer.ok() || answer->code != 200) return std::move(done)(Storage::kUnknown);
    const bool ephemeral = KeepsDataInEmptyDir(answer->body, options_.data_dir);
    std::move(done)(ephemeral ? Storage::kEphemeral : Storage::kPersistent);
  });
}

void ConfigMapMarker::ReadForBootstrap(
    absl::AnyInvocable<void(absl::StatusOr<BootstrapMarker>) &&> done) {
  client_->Get(path_, [this, done = std::move(done)](const auto& answer) mutable {
    const absl::Status status = Check(answer);
    absl::StatusOr<BootstrapMarker> marker =
        status.ok() ? Parse(options_.name, answer->body) : status;
    if (!marker.ok() || marker->phase != BootstrapMarker::Phase::kFormed)
      return std::move(done)(marker);
    // If the cluster was formed on persistent volumes, they may still exist even if the StatefulSet
    // no longer mounts them, so leave `ephemeral` false.
    const nlohmann::json object =
        nlohmann::json::parse(answer->body, nullptr, /*allow_exceptions=*/false);
    if (ReadId(Text(object, "/data/persistentCluster")) == marker->cluster_id) {
      return std::move(done)(marker);
    }
    ReadStorage([marker, done = std::move(done)](Storage storage) mutable {
      marker->ephemeral = storage == Storage::kEphemeral;
      std::move(done)(marker);
    });
  });
}

void ConfigMapMarker::Write(BootstrapMarker marker,
                            absl::AnyInvocable<void(absl::Status) &&> done) {
  if (!options_.has_root_password || marker.phase == BootstrapMarker::Phase::kNone)
    return WriteWith(std::move(marker), /*default_auth=*/false, std::move(done));
  if (options_.default_auth && marker.phase == BootstrapMarker::Phase::kForming &&
      (marker.superseded.empty() || options_.restores))
    return WriteWith(std::move(marker), /*default_auth=*/true, std::move(done));
  // If this read returns another version than `marker` has, the write fails anyway.
  ReadStored([this, marker = std::move(marker),
              done = std::move(done)](const absl::StatusOr<Stored>& stored) mutable {
    if (!stored.ok()) return std::move(done)(stored.status());
    const uint64_t latest = LatestCluster(stored->marker);
    const bool inherits = latest != 0 && latest == stored->default_auth_cluster;
    WriteWith(std::move(marker), inherits, std::move(done));
  });
}

void ConfigMapMarker::WriteWith(BootstrapMarker marker, bool default_auth,
                                absl::AnyInvocable<void(absl::Status) &&> done) {
  if (marker.phase != BootstrapMarker::Phase::kFormed)
    return Patch(marker, Storage::kUnknown, default_auth, std::move(done));
  ReadStorage([this, marker = std::move(marker), default_auth,
               done = std::move(done)](Storage storage) mutable {
    Patch(marker, storage, default_auth, std::move(done));
  });
}

void ConfigMapMarker::Patch(const BootstrapMarker& marker, Storage storage, bool default_auth,
                            absl::AnyInvocable<void(absl::Status) &&> done) {
  // In a JSON merge patch (RFC 7396), null deletes a key.
  nlohmann::json data = {{"clusterId", nullptr}, {"phase", nullptr}, {"superseded", nullptr}};
  if (marker.phase != BootstrapMarker::Phase::kNone) {
    data["clusterId"] = fmt::format("{:x}", marker.cluster_id);
    data["phase"] = marker.phase == BootstrapMarker::Phase::kFormed ? "formed" : "forming";
  }
  // persistentCluster records that the cluster was formed on persistent volumes. It holds the
  // cluster ID rather than a boolean, so that it cannot apply to a later cluster in the marker.
  if (storage == Storage::kPersistent) data["persistentCluster"] = data["clusterId"];
  if (default_auth) data["defaultAuthCluster"] = data["clusterId"];
  if (!marker.superseded.empty()) {
    data["superseded"] = fmt::format("{:x}", fmt::join(marker.superseded, ","));
  }
  const nlohmann::json patch = {{"metadata", {{"resourceVersion", marker.version}}},
                                {"data", std::move(data)}};
  client_->Patch(path_, patch.dump(), [this, done = std::move(done)](const auto& answer) mutable {
    std::move(done)(Check(answer));
  });
}

}  // namespace kv::kube
