#include "client/kvctl/output/output.h"

#include <fmt/format.h>
#include <fmt/ranges.h>
#include <google/protobuf/util/json_util.h>

#include <algorithm>
#include <iterator>

#include "base/check.h"
#include "base/quoting.h"
#include "base/text.h"
#include "client/kvctl/output/readable.h"

namespace kv::kvctl {
namespace {

// Indexed by Format.
constexpr std::string_view kFormatNames[] = {"simple", "table", "json", "fields", "protobuf"};

std::string Escaped(std::string_view bytes) {
  std::string text;
  for (char c : bytes) {
    fmt::format_to(std::back_inserter(text), "\\x{:02x}", static_cast<uint8_t>(c));
  }
  return text;
}

void AppendSimple(std::string& out, const Style& style, const mvccpb::KeyValue& pair) {
  if (style.decode) {
    if (!style.values_only) out += EscapeForTerminal(pair.key()) + "\n";
    out += ReadableValue(pair.value()) + "\n";
    return;
  }
  if (!style.values_only) out += (style.hex ? Escaped(pair.key()) : pair.key()) + "\n";
  out += (style.hex ? Escaped(pair.value()) : pair.value()) + "\n";
}

void AppendSimple(std::string& out, const Style& style, const pb::PutResponse& response) {
  out += "OK\n";
  if (response.has_prev_kv()) AppendSimple(out, style, response.prev_kv());
}

void AppendSimple(std::string& out, const Style& style, const pb::RangeResponse& response) {
  for (const auto& pair : response.kvs()) AppendSimple(out, style, pair);
}

void AppendSimple(std::string& out, const Style& style, const pb::DeleteRangeResponse& response) {
  out += fmt::format("{}\n", response.deleted());
  for (const auto& pair : response.prev_kvs()) AppendSimple(out, style, pair);
}

void AppendSimple(std::string& out, const Style& style, const pb::TxnResponse& response) {
  out += response.succeeded() ? "SUCCESS\n" : "FAILURE\n";
  for (const pb::ResponseOp& op : response.responses()) {
    out += "\n";
    if (op.has_response_range()) {
      AppendSimple(out, style, op.response_range());
    } else if (op.has_response_put()) {
      AppendSimple(out, style, op.response_put());
    } else if (op.has_response_delete_range()) {
      AppendSimple(out, style, op.response_delete_range());
    } else if (op.has_response_txn()) {
      AppendSimple(out, style, op.response_txn());
    } else {
      out += "unexpected response\n";
    }
  }
}

void AppendSimple(std::string& out, const Style& style, const pb::WatchResponse& response) {
  for (const mvccpb::Event& event : response.events()) {
    out += mvccpb::Event::EventType_Name(event.type()) + "\n";
    if (event.has_prev_kv()) AppendSimple(out, style, event.prev_kv());
    AppendSimple(out, style, event.kv());
  }
}

// Formats any message in the "fields", "json" or "protobuf" format. Returns nullopt for the others.
std::optional<std::string> ShowMessage(const google::protobuf::Message& response,
                                       const Style& style, bool hex_ids = false) {
  switch (style.format) {
    case Format::kFields:
      return FieldLines(response, style.hex);
    case Format::kJson:
      return GoJson(response, hex_ids) + "\n";
    case Format::kProtobuf:
      return response.SerializeAsString();
    default:
      return std::nullopt;
  }
}

template <typename Response>
std::optional<std::string> ShowKv(const Response& response, const Style& style) {
  if (style.format != Format::kSimple) return ShowMessage(response, style);
  std::string out;
  AppendSimple(out, style, response);
  return out;
}

// Formats a lease response as etcdctl does. `simple` is the text for the "simple" format, and
// `json` holds the JSON fields that follow those of the header. The "protobuf" format has only the
// header.
template <typename Response>
std::optional<std::string> ShowLease(const Response& response, const Style& style,
                                     const std::string& simple, const std::string& json) {
  if (style.format == Format::kSimple) return simple + "\n";
  if (style.format == Format::kProtobuf) return response.header().SerializeAsString();
  if (style.format != Format::kJson) return ShowMessage(response, style);
  std::string out = GoJson(response.header());
  // Reopen the header's JSON object to append the other fields.
  out.pop_back();
  return out + (out.size() > 1 ? "," : "") + json + "}\n";
}

// The items of a list, rendered for each output format.
struct ListText {
  Row head = {};               // The column titles.
  Row dispensable = {};        // The columns that a narrow table may drop.
  std::vector<Row> rows = {};  // The rows for the "simple" and "table" formats.
  std::string fields = {};
  std::vector<std::string> json = {};
};

std::optional<std::string> ShowList(const ListText& list, const Style& style) {
  std::string out;
  switch (style.format) {
    case Format::kSimple:
      // On a terminal, print aligned columns with titles. Otherwise keep etcdctl's comma-separated
      // lines, which scripts parse.
      if (style.width > 0) {
        return Columns(list.head, list.rows, list.head.size(), {style.width, list.dispensable});
      }
      for (const Row& row : list.rows) out += fmt::format("{}\n", fmt::join(row, ", "));
      return out;
    case Format::kTable:
      return Table(list.head, list.rows, {style.width, list.dispensable});
    case Format::kFields:
      return list.fields;
    case Format::kJson:  // Go prints an empty list as null.
      return list.json.empty() ? "null\n" : fmt::format("[{}]\n", fmt::join(list.json, ","));
    default:
      return std::nullopt;
  }
}

bool WantsExtraTable(const Style& style) {
  return style.format == Format::kTable && style.extra_tables;
}

std::string TableOfNames(const std::string& title,
                         const google::protobuf::RepeatedPtrField<std::string>& names) {
  std::vector<Row> rows;
  for (const std::string& name : names) rows.push_back(Row{PrintableName(name)});
  return Columns(Row{title}, rows, /*left=*/1);
}

std::string Bool(bool value) { return value ? "true" : "false"; }

std::string Size(int64_t bytes) { return HumanBytes(static_cast<uint64_t>(bytes)); }

std::string AlarmType(const pb::AlarmMember& alarm) {
  return pb::AlarmType_IsValid(alarm.alarm()) ? pb::AlarmType_Name(alarm.alarm())
                                              : std::to_string(static_cast<int>(alarm.alarm()));
}

}  // namespace

std::optional<Format> ParseFormat(std::string_view name) {
  const auto* found = std::ranges::find(kFormatNames, name);
  if (found == std::end(kFormatNames)) return std::nullopt;
  return static_cast<Format>(found - std::begin(kFormatNames));
}

std::string_view Name(Format format) { return kFormatNames[static_cast<int>(format)]; }

std::optional<std::string> Show(const pb::PutResponse& response, const Style& style) {
  return ShowKv(response, style);
}

std::optional<std::string> Show(const pb::RangeResponse& response, const Style& style) {
  return ShowKv(response, style);
}

std::optional<std::string> Show(const pb::DeleteRangeResponse& response, const Style& style) {
  return ShowKv(response, style);
}

std::optional<std::string> Show(const pb::TxnResponse& response, const Style& style) {
  return ShowKv(response, style);
}

std::optional<std::string> Show(const pb::WatchResponse& response, const Style& style) {
  std::vector<std::string> events;
  std::string fields;
  switch (style.format) {
    case Format::kJson:  // etcdctl prints its Go client's struct, not the protobuf message.
      for (const mvccpb::Event& event : response.events()) events.push_back(GoJson(event));
      return fmt::format(
          "{{\"Header\":{},\"Events\":{},\"CompactRevision\":{},\"Canceled\":{},\"Created\":{},"
          "\"CancelReason\":{}}}\n",
          GoJson(response.header()),
          events.empty() ? "null" : fmt::format("[{}]", fmt::join(events, ",")),
          response.compact_revision(), response.canceled(), response.created(),
          GoJsonString(response.cancel_reason()));
    case Format::kFields:
      fields = FieldLines(response.header(), style.hex);
      for (const mvccpb::Event& event : response.events()) {
        fields += fmt::format("\"Type\" : {}\n", mvccpb::Event::EventType_Name(event.type()));
        if (event.has_prev_kv()) fields += FieldLines(event.prev_kv(), style.hex, "Prev");
        fields += FieldLines(event.kv(), style.hex);
      }
      return fields;
    case Format::kProtobuf: {
      pb::WatchResponse shown = response;
      shown.clear_watch_id();
      shown.clear_cancel_reason();
      return shown.SerializeAsString();
    }
    default:
      return ShowKv(response, style);
  }
}

std::optional<std::string> Show(const pb::LeaseGrantResponse& response, const Style& style) {
  return ShowLease(
      response, style,
      fmt::format("lease {:016x} granted with TTL({}s)", response.id(), response.ttl()),
      fmt::format("\"ID\":{},\"TTL\":{},\"Error\":{}", response.id(), response.ttl(),
                  GoJsonString(response.error())));
}

std::optional<std::string> Show(const RevokedLease& lease, const Style& style) {
  if (style.format == Format::kProtobuf) return std::nullopt;
  if (style.format != Format::kSimple) return ShowMessage(lease.response, style);
  return fmt::format("lease {:016x} revoked\n", lease.id);
}

std::optional<std::string> Show(const LeaseTimeLeft& lease, const Style& style) {
  const pb::LeaseTimeToLiveResponse& r = lease.response;
  std::string simple = fmt::format("lease {:016x} already expired", r.id());
  if (r.grantedttl() != 0 || r.ttl() != -1) {
    simple = fmt::format("lease {:016x} granted with TTL({}s), remaining({}s)", r.id(),
                         r.grantedttl(), r.ttl());
    if (lease.with_keys) simple += fmt::format(", attached keys([{}])", fmt::join(r.keys(), " "));
  }
  std::vector<std::string> keys;
  for (const std::string& key : r.keys()) keys.push_back("\"" + Base64(key) + "\"");
  return ShowLease(r, style, simple,
                   fmt::format("\"id\":{},\"ttl\":{},\"granted-ttl\":{},\"keys\":{}", r.id(),
                               r.ttl(), r.grantedttl(),
                               keys.empty() ? "null" : fmt::format("[{}]", fmt::join(keys, ","))));
}

std::optional<std::string> Show(const pb::LeaseKeepAliveResponse& response, const Style& style) {
  return ShowLease(
      response, style,
      fmt::format("lease {:016x} keepalived with TTL({})", response.id(), response.ttl()),
      fmt::format("\"ID\":{},\"TTL\":{}", response.id(), response.ttl()));
}

std::optional<std::string> Show(const pb::LeaseLeasesResponse& response, const Style& style) {
  std::string simple = fmt::format("found {} leases", response.leases_size());
  std::vector<std::string> json;
  std::vector<Row> rows;
  for (const pb::LeaseStatus& lease : response.leases()) {
    rows.push_back(Row{fmt::format("{:016x}", lease.id())});
    simple += fmt::format("\n{:016x}", lease.id());
    json.push_back(fmt::format("{{\"id\":{}}}", lease.id()));
  }
  if (WantsExtraTable(style)) return Columns(Row{"lease"}, rows, /*left=*/1);
  return ShowLease(response, style, simple, fmt::format("\"leases\":[{}]", fmt::join(json, ",")));
}

std::optional<std::string> Show(const pb::MemberListResponse& response, const Style& style) {
  if (style.format != Format::kSimple && style.format != Format::kTable) {
    return ShowMessage(response, style, style.hex);
  }
  ListText list{.head = {"ID", "Status", "Name", "Peer Addrs", "Client Addrs", "Is Learner"},
                .dispensable = {"ID", "Is Learner", "Client Addrs", "Status", "Peer Addrs"}};
  for (const pb::Member& member : response.members()) {
    list.rows.push_back(
        {fmt::format("{:x}", member.id()), member.name().empty() ? "unstarted" : "started",
         member.name(), fmt::format("{}", fmt::join(member.peerurls(), ",")),
         fmt::format("{}", fmt::join(member.clienturls(), ",")), Bool(member.islearner())});
  }
  return ShowList(list, style);
}

std::optional<std::string> Show(const pb::AlarmResponse& response, const Style& style) {
  if (WantsExtraTable(style)) {
    std::vector<Row> rows;
    for (const pb::AlarmMember& alarm : response.alarms()) {
      rows.push_back(Row{fmt::format("{:x}", alarm.memberid()), AlarmType(alarm)});
    }
    return Columns(Row{"member", "alarm"}, rows, /*left=*/1);
  }
  if (style.format != Format::kSimple && style.format != Format::kFields) {
    return ShowMessage(response, style);
  }
  std::string simple;
  std::string fields = FieldLines(response.header(), style.hex);
  for (const pb::AlarmMember& alarm : response.alarms()) {
    if (alarm.memberid() != 0) simple += fmt::format("memberID:{}  ", alarm.memberid());
    simple += fmt::format("alarm:{}\n", AlarmType(alarm));
    fields += style.hex ? fmt::format("\"MemberID\" : {:x}\n", alarm.memberid())
                        : fmt::format("\"MemberID\" : {}\n", alarm.memberid());
    fields += fmt::format("\"AlarmType\" : {}\n\n", AlarmType(alarm));
  }
  return style.format == Format::kSimple ? simple : fields;
}

std::string JsonLine(const JsonFields& fields) {
  std::vector<std::string> members;
  for (const auto& [name, value] : fields) {
    const auto* text = std::get_if<std::string>(&value);
    members.push_back(GoJsonString(name) + ":" +
                      (text != nullptr
                           ? GoJsonString(*text)
                           : std::visit([](const auto& v) { return fmt::to_string(v); }, value)));
  }
  return fmt::format("{{{}}}\n", fmt::join(members, ","));
}

std::string JsonLineOf(const google::protobuf::Message& message) {
  google::protobuf::util::JsonPrintOptions options;
  options.preserve_proto_field_names = true;
  std::string json;
  const bool converted = google::protobuf::util::MessageToJsonString(message, &json, options).ok();
  KV_CHECK(converted, "cannot convert a message to JSON");
  return json + "\n";
}

std::string PrintableName(std::string_view name) {
  return ReadableEscaped(name) == name ? std::string(name) : ReadableQuoted(name);
}

std::string CountOfKeys(int64_t keys) {
  return fmt::format("{} key{}", keys, keys == 1 ? "" : "s");
}

std::string KeyRangeText(const std::string& key, const std::string& range_end) {
  if (range_end.empty()) return key;
  return "[" + key + ", " + (range_end == std::string(1, '\0') ? "<open ended>" : range_end + ")");
}

std::optional<std::string> Show(const NamedRole& role, const Style& style) {
  if (style.format != Format::kSimple && style.format != Format::kFields) {
    return ShowMessage(role.response, style);
  }
  // The root role can access every key without an explicit permission.
  const bool all_keys = role.name == "root" && role.response.perm().empty();
  std::string reads = all_keys ? "\t[, <open ended>\n" : "";
  std::string writes = reads;
  std::string fields = FieldLines(role.response.header(), style.hex);
  for (const authpb::Permission& permission : role.response.perm()) {
    const std::string& key = permission.key();
    const std::string& end = permission.range_end();
    std::string line = "\t" + KeyRangeText(key, end);
    if (!key.empty() && end == EndOfPrefix(key)) line += " (prefix " + key + ")";
    if (permission.permtype() != authpb::Permission::WRITE) reads += line + "\n";
    if (permission.permtype() != authpb::Permission::READ) writes += line + "\n";
    fields += fmt::format("\"PermType\" :  {}\n\"Key\" : {}\n\"RangeEnd\" : {}\n",
                          authpb::Permission::Type_Name(permission.permtype()), GoQuoted(key),
                          GoQuoted(end));
  }
  if (style.format == Format::kFields) return fields;
  return fmt::format("Role {}\nKV Read:\n{}KV Write:\n{}", role.name, reads, writes);
}

std::optional<std::string> Show(const pb::AuthRoleListResponse& response, const Style& style) {
  if (WantsExtraTable(style)) return TableOfNames("role", response.roles());
  if (style.format != Format::kSimple && style.format != Format::kFields) {
    return ShowMessage(response, style);
  }
  std::string simple;
  std::string fields = FieldLines(response.header(), style.hex) + "\"Roles\" :";
  for (const std::string& role : response.roles()) {
    simple += role + "\n";
    fields += " " + GoQuoted(role);
  }
  return style.format == Format::kSimple ? simple : fields + "\n";
}

std::optional<std::string> Show(const pb::AuthUserListResponse& response, const Style& style) {
  if (WantsExtraTable(style)) return TableOfNames("user", response.users());
  std::string simple;
  for (const std::string& user : response.users()) simple += user + "\n";
  return Show(Change{.response = response, .text = simple}, style);
}

std::optional<std::string> Show(const Change& change, const Style& style) {
  if (style.format == Format::kSimple) return change.text;
  if (style.format == Format::kFields && !change.has_fields) return std::nullopt;
  // Like etcdctl, apply --hex to the IDs in JSON only if the response lists members.
  const bool has_members = change.response.GetDescriptor()->FindFieldByName("members") != nullptr;
  return ShowMessage(change.response, style, style.hex && has_members);
}

std::optional<std::string> Show(const std::vector<EndpointHealth>& list, const Style& style) {
  ListText text{.head = {"endpoint", "health", "took", "error"}};
  std::string simple;
  for (const EndpointHealth& item : list) {
    const std::string took = GoDuration(item.took);
    const bool healthy = item.error.empty();
    if (healthy) {  // The caller prints unhealthy endpoints to stderr.
      simple += fmt::format("{} is healthy: successfully committed proposal: took = {}\n",
                            item.endpoint, took);
    }
    text.rows.push_back({item.endpoint, Bool(healthy), took, item.error});
    text.fields +=
        fmt::format("\"Endpoint\" : {}\n\"Health\" : {}\n\"Took\" : {}\n\"Error\" : {}\n\n",
                    GoQuoted(item.endpoint), healthy, took, item.error);
    text.json.push_back(fmt::format("{{\"endpoint\":{},\"health\":{},\"took\":\"{}\"{}}}",
                                    GoJsonString(item.endpoint), healthy, took,
                                    healthy ? "" : ",\"error\":" + GoJsonString(item.error)));
  }
  return style.format == Format::kSimple ? simple : ShowList(text, style);
}

std::optional<std::string> Show(const std::vector<EndpointStatus>& list, const Style& style) {
  ListText text{
      .head = {"endpoint", "ID", "version", "storage version", "db size", "in use",
               "percentage not in use", "quota", "is leader", "is learner", "raft term",
               "raft index", "raft applied index", "errors", "downgrade target version",
               "downgrade enabled"},
      .dispensable = {"is leader", "db size", "ID", "version", "raft applied index", "raft index",
                      "raft term", "is learner", "in use", "quota", "percentage not in use",
                      "storage version", "downgrade enabled", "downgrade target version"}};
  for (const EndpointStatus& item : list) {
    const pb::StatusResponse& s = item.status;
    const int64_t unused = s.dbsize() == 0 ? 0 : 100 - s.dbsizeinuse() * 100 / s.dbsize();
    text.rows.push_back(
        {item.endpoint, fmt::format("{:x}", s.header().member_id()), s.version(),
         s.storageversion(), Size(s.dbsize()), Size(s.dbsizeinuse()), fmt::format("{}%", unused),
         Size(s.dbsizequota()), Bool(s.leader() == s.header().member_id()), Bool(s.islearner()),
         std::to_string(s.raftterm()), std::to_string(s.raftindex()),
         std::to_string(s.raftappliedindex()), fmt::format("{}", fmt::join(s.errors(), ", ")),
         s.downgradeinfo().targetversion(), Bool(s.downgradeinfo().enabled())});
    text.fields += FieldLines(s.header(), style.hex);
    text.fields += fmt::format(
        "\"Version\" : {}\n\"StorageVersion\" : {}\n\"DBSize\" : {}\n\"DBSizeInUse\" : {}\n"
        "\"DBSizeQuota\" : {}\n\"Leader\" : {}\n\"IsLearner\" : {}\n\"RaftIndex\" : {}\n"
        "\"RaftAppliedIndex\" : {}\n\"Errors\" : [{}]\n\"Endpoint\" : {}\n"
        "\"DowngradeTargetVersion\" : {}\n\"DowngradeEnabled\" : {}\n\n",
        GoQuoted(s.version()), GoQuoted(s.storageversion()), s.dbsize(), s.dbsizeinuse(),
        s.dbsizequota(), s.leader(), s.islearner(), s.raftindex(), s.raftappliedindex(),
        fmt::join(s.errors(), " "), GoQuoted(item.endpoint),
        GoQuoted(s.downgradeinfo().targetversion()), s.downgradeinfo().enabled());
    text.json.push_back(
        fmt::format("{{\"Endpoint\":{},\"Status\":{}}}", GoJsonString(item.endpoint), GoJson(s)));
  }
  return ShowList(text, style);
}

std::optional<std::string> Show(const std::vector<EndpointHash>& list, const Style& style) {
  ListText text{.head = {"endpoint", "hash", "hash_revision"}};
  for (const auto& [endpoint, hash] : list) {
    text.rows.push_back(
        {endpoint, std::to_string(hash.hash()), std::to_string(hash.hash_revision())});
    text.fields += FieldLines(hash.header(), style.hex);
    text.fields += fmt::format("\"Endpoint\" : {}\n\"Hash\" : {}\n\"HashRevision\" : {}\n\n",
                               GoQuoted(endpoint), hash.hash(), hash.hash_revision());
    text.json.push_back(
        fmt::format("{{\"Endpoint\":{},\"HashKV\":{}}}", GoJsonString(endpoint), GoJson(hash)));
  }
  return ShowList(text, style);
}

std::optional<std::string> Show(const pb::HashKVResponse& of_file, const Style& style) {
  const Row row = {std::to_string(of_file.hash()), std::to_string(of_file.hash_revision()),
                   std::to_string(of_file.compact_revision())};
  if (style.format == Format::kJson) {
    return fmt::format("{{\"hash\":{},\"hashRevision\":{},\"compactRevision\":{}}}\n", row[0],
                       row[1], row[2]);
  }
  return ShowList(
      {.head = {"hash", "hash revision", "compact revision"},
       .rows = {row},
       .fields = fmt::format("\"Hash\" : {}\n\"Hash revision\" : {}\n\"Compact revision\" : {}\n",
                             row[0], row[1], row[2])},
      style);
}

std::optional<std::string> Show(const SnapshotStatus& s, const Style& style) {
  if (style.format == Format::kJson) {
    return fmt::format(
        "{{\"hash\":{},\"revision\":{},\"totalKey\":{},\"totalSize\":{},\"version\":{}}}\n", s.hash,
        s.revision, s.keys, s.bytes, GoJsonString(s.version));
  }
  return ShowList(
      {.head = {"hash", "revision", "total keys", "total size", "version"},
       .rows = {{fmt::format("{:x}", s.hash), std::to_string(s.revision), std::to_string(s.keys),
                 HumanBytes(s.bytes), s.version}},
       .fields = fmt::format("\"Hash\" : {}\n\"Revision\" : {}\n\"Keys\" : {}\n\"Size\" : {}\n"
                             "\"Version\" : {}\n",
                             s.hash, s.revision, s.keys, s.bytes, s.version)},
      style);
}

}  // namespace kv::kvctl
