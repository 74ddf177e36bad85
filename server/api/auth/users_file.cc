#include "server/api/auth/users_file.h"

#include <yaml-cpp/yaml.h>

#include <set>
#include <utility>

#include "absl/functional/function_ref.h"
#include "base/log_limit.h"
#include "base/password_hash.h"
#include "base/principal.h"
#include "base/sha256.h"
#include "base/status.h"
#include "base/text.h"

namespace kv::auth {
namespace {

// These limits ensure that a command that changes every user still fits in a small log entry.
constexpr size_t kDeclaredUsersMax = 1000;
constexpr size_t kDeclaredBytesMax = size_t{256} << 10;

using PasswordReader = absl::FunctionRef<absl::StatusOr<PasswordFile>(const std::string& path)>;

// Reads a user's read, readwrite or roles list. `bytes` accumulates the size of all lists, because
// YAML aliases can expand a small file into a huge one.
absl::Status ReadList(const std::string& field, const YAML::Node& list, UserDeclaration::User& user,
                      size_t& bytes) {
  google::protobuf::RepeatedPtrField<std::string>* target = nullptr;
  if (field == "read") {
    target = user.mutable_read();
  } else if (field == "readwrite") {
    target = user.mutable_readwrite();
  } else if (field == "roles") {
    target = user.mutable_roles();
  } else {
    return FailedPrecondition("unknown field {}; expected password-file, read, readwrite or roles",
                              QuoteForLog(field));
  }
  if (!list.IsSequence()) return FailedPrecondition("{} must be a list", field);
  for (const YAML::Node& item : list) {
    std::string text = item.Scalar();
    // Reject an empty prefix: it would grant access to all keys, and an unset template variable
    // could produce one by accident.
    if (text.empty())
      return FailedPrecondition("each item of {} must be a non-empty string", field);
    if (field == "roles" && text != kRoot && text != kObserverRole) {
      return FailedPrecondition("roles may contain only {} and {}", kRoot, kObserverRole);
    }
    bytes += text.size();
    if (bytes > kDeclaredBytesMax) return FailedPrecondition("the file has too many prefixes");
    target->Add(std::move(text));
  }
  return absl::OkStatus();
}

absl::Status ReadUser(const std::string& name, const YAML::Node& fields,
                      PasswordReader read_password, UsersFile& file, size_t& bytes) {
  if (name.empty() || name == kRoot || Utf8Bytes(name) != name.size()) {
    return FailedPrecondition("the name must be valid UTF-8, and neither empty nor root");
  }
  if (!fields.IsMap()) return FailedPrecondition("must be a map such as {{read: [/shop/]}}");
  UserDeclaration::User& user = *file.declared.add_users();
  user.set_name(name);
  user.set_no_password(true);
  for (const auto& field : fields) {
    if (field.first.Scalar() != "password-file") {
      RETURN_IF_ERROR(ReadList(field.first.Scalar(), field.second, user, bytes));
      continue;
    }
    if (field.second.Scalar().empty()) return FailedPrecondition("password-file must be a path");
    user.set_no_password(false);
    const absl::StatusOr<PasswordFile> password = read_password(field.second.Scalar());
    if (password.ok()) file.passwords[name] = *password;
    file.password_error.Update(password.status());
  }
  return absl::OkStatus();
}

absl::StatusOr<UsersFile> ReadUsers(const YAML::Node& map, PasswordReader read_password) {
  // An empty file is an error rather than "no users", because a failed write can leave one behind.
  if (!map.IsMap() || map.size() > kDeclaredUsersMax) {
    return FailedPrecondition("must be a map of at most {} users, or {{}}", kDeclaredUsersMax);
  }
  UsersFile file;
  std::set<std::string> names;
  size_t bytes = 0;
  for (const auto& entry : map) {
    const std::string name = entry.first.Scalar();
    const bool is_new = names.insert(name).second;
    const absl::Status read = is_new ? ReadUser(name, entry.second, read_password, file, bytes)
                                     : FailedPrecondition("duplicate user name");
    if (!read.ok()) return FailedPrecondition("user {}: {}", QuoteForLog(name), Message(read));
  }
  file.digest = HexSha256(file.declared.SerializeAsString());
  for (const auto& [name, password] : file.passwords) {
    const std::string_view prefix = password.is_hash ? kPasswordHashPrefix : "";
    file.digest =
        HexSha256(fmt::format("{}{}{}{}{}", file.digest, name, '\0', prefix, password.text));
  }
  return file;
}

}  // namespace

absl::StatusOr<UsersFile> ReadUsersFile(const Settings& settings, const Sources& sources) {
  ASSIGN_OR_RETURN(const std::string text, sources.read_file(settings.users_file));
  if (text.size() > kDeclaredBytesMax) {
    return FailedPrecondition("the file is larger than {} bytes", kDeclaredBytesMax);
  }
  const auto read_password = [&](const std::string& path) {
    return ReadPasswordFile(path, settings.bcrypt_cost, sources);
  };
  try {
    return ReadUsers(YAML::Load(text), read_password);
  } catch (const YAML::Exception& error) {
    return FailedPrecondition("line {} is not valid YAML: {}", error.mark.line + 1, error.msg);
  }
}

}  // namespace kv::auth
