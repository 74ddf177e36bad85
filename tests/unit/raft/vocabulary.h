// Short forms that several tests of the Raft core use.
#pragma once

#include <string>
#include <string_view>
#include <utility>

#include "base/check.h"
#include "base/entry.h"
#include "server/raft/members.h"

namespace kv::raft {

inline MemberTarget To(MemberId id, TargetRole role) {
  return {.id = id, .role = role, .record = {}};
}

inline EntryPtr Command(Index index, Term term, std::string data = "x") {
  return MakeEntry(index, term, EntryKind::kCommand, std::move(data));
}

inline EntryPtr Configuration(Index index, Term term, const Members& members) {
  return MakeEntry(index, term, EntryKind::kMembers, Encode(members));
}

struct LawBroken {};

template <typename Act>
bool EndsTheProcess(const Act& act) {
  TheCheckHook() = [](std::string_view) { throw LawBroken{}; };
  bool ended = false;
  try {
    act();
  } catch (const LawBroken&) {
    ended = true;
  }
  TheCheckHook() = nullptr;
  return ended;
}

}  // namespace kv::raft
