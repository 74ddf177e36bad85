// Prints all settings below /app/config/, and prints them again after each change.
#include <map>

#include "common.h"

void Show(const std::map<std::string, std::string>& settings) {
  std::cout << "settings:";
  for (const auto& [key, value] : settings) std::cout << " " << key << "=" << value;
  std::cout << "\n";
}

absl::Status Follow(const kvd::Client& client, const kvd::KeyRange& range) {
  std::map<std::string, std::string> settings;
  const auto revision = client.Scan(range, [&](const kvd::KeyValue& pair) {
    settings[pair.key] = pair.value;
    return true;
  });
  if (!revision.ok()) return revision.status();
  Show(settings);

  return client.Watch(range, *revision + 1, [&](const std::vector<kvd::Event>& events) {
    for (const kvd::Event& event : events) {
      settings.erase(event.kv.key);
      if (!event.deleted) settings[event.kv.key] = event.kv.value;
    }
    Show(settings);
    return true;
  });
}

int main() {
  const kvd::Client client = Connect();
  // After a compaction, only a new read shows which keys were deleted.
  while (true) PauseOrExit(Follow(client, kvd::KeyRange::Prefix("/app/config/")));
}
