#include "client/kvctl/cli/etcd_quirks.h"

#include <cerrno>

namespace kv::kvctl {

std::string_view ProgramName() {
  const std::string_view name = program_invocation_short_name;
  return name == "etcdctl" || name == "etcdutl" ? name : "kvctl";
}

const EtcdQuirks& Quirks() {
  static const EtcdQuirks quirks(ProgramName() != "kvctl");
  return quirks;
}

}  // namespace kv::kvctl
