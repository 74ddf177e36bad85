// An object store in memory, without faults. Single-threaded.
#pragma once

#include <map>
#include <string>
#include <utility>
#include <vector>

#include "base/status.h"
#include "storage/objects/object_store.h"

namespace kv::test {

inline absl::StatusOr<std::string> ReadSource(const ObjectStore::Source& source) {
  for (std::string bytes;;) {
    ASSIGN_OR_RETURN(const std::string piece, source());
    if (piece.empty()) return bytes;
    bytes += piece;
  }
}

struct MemoryStore final : ObjectStore {
  absl::Status Put(const std::string& name, const Source& source) override {
    ASSIGN_OR_RETURN(objects[name], ReadSource(source));
    return absl::OkStatus();
  }
  absl::Status Get(const std::string& name, const Sink& sink) override {
    const auto at = objects.find(name);
    return at == objects.end() ? absl::NotFoundError(name) : sink(at->second);
  }
  absl::Status Delete(const std::string& name) override {
    objects.erase(name);
    return absl::OkStatus();
  }
  absl::Status List(const std::string& folder, const std::string& after,
                    const Visit& visit) override {
    std::vector<std::pair<std::string, uint64_t>> page;  // `visit` may change the objects.
    for (auto at = objects.upper_bound(folder + after);
         at != objects.end() && at->first.starts_with(folder); ++at) {
      std::string name = at->first.substr(folder.size());
      if (const size_t slash = name.find('/'); slash != std::string::npos) name.resize(slash + 1);
      if (page.empty() || page.back().first != name) page.emplace_back(name, at->second.size());
    }
    for (const auto& [name, bytes] : page) {
      ASSIGN_OR_RETURN(const bool more, visit(name, bytes));
      if (!more) break;
    }
    return absl::OkStatus();
  }
  std::string UrlOf(std::string_view name) const override { return "mem://" + std::string(name); }

  std::map<std::string, std::string> objects;
};

}  // namespace kv::test
