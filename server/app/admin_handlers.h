// Implements the service kvd.v1.Admin for a Node.
#pragma once

#include "server/api/services/cluster/admin_service.h"
#include "server/app/port_security.h"
#include "server/member/node.h"

namespace kv {

// Lists what the node is waiting for. If it is waiting and its disk is corrupt, the last entry
// describes the corruption. Thread-safe.
std::vector<std::string> WaitReasons(const Node& node);

// A process that isn't serving clients tells anybody what it is waiting for, which may quote the
// backup URL. Returns `text` with a placeholder instead.
std::string WithoutBackupUrl(const Config& config, std::string text);
// If the settings require users, removes that URL and the warnings from NodeStatus. `config` must
// outlive the handlers.
api::AdminHandlers ForAnonymousCallers(const Config& config, api::AdminHandlers handlers);

// The pointers must outlive the handlers, and `marker` is null if the platform has none. Calls that
// the node drops while it stops are answered with an error.
api::AdminHandlers MakeAdminHandlers(Node* node, const PortSecurity* security,
                                     cluster::BootstrapMarkerStore* marker, const Config& config);

}  // namespace kv
