#include "server/api/auth/users_file.h"

#include <utility>

#include "absl/functional/function_ref.h"
#include "base/log_limit.h"
#include "base/password_hash.h"
#include "base/principal.h"
#include "base/sha256.h"
#include "base/status.h"
#include "base/yaml.h"

namespace kv::auth {
namespace {

// These limits ensure that a command that changes every user still fits in a small log entry.
constexpr size_t kDeclaredUsersMax = 1000;
constexpr size_t kDeclaredBytesMax = size_t{256} << 10;

using PasswordReader = absl::FunctionRef<absl::StatusOr<PasswordFile>(const std::string& path)>;

// Reads a user's read, readwrite or roles list. `bytes` accumulates the size of all lists, because
// YAML aliases can expand a small file into a huge one.
absl::Status ReadList(const YamlNode& list, UserDeclaration::User& user, size_t& bytes) {
  const std::string& field = list.key;
  google::protobuf::RepeatedPtrField<std::string>* target = nullptr;
  if (field.find_first_of(":= ") != field.npos) {
    // Don't quote a field such as "password:x", which includes its value.
    return FailedPrecondition("a field must have the form \"name: value\", with a space");
  }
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
  if (!list.IsList()) return FailedPrecondition("{} must be a list", field);
  for (const YamlNode& item : list.items) {
    std::string text = item.IsScalar() ? item.text : "";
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

absl::Status UserError(const YamlNode& user, int line, std::string_view cause) {
  return FailedPrecondition("line {}: user {}: {}", line, QuoteForLog(user.key), cause);
}

absl::Status ReadUser(const YamlNode& entry, PasswordReader read_password, UsersFile& file,
                      size_t& bytes) {
  const std::string& name = entry.key;
  if (name.empty() || name == kRoot) {
    return UserError(entry, entry.line, "the name must be neither empty nor root");
  }
  if (!entry.IsMap()) return UserError(entry, entry.line, "must be a map such as {read: [/shop/]}");
  UserDeclaration::User& user = *file.declared.add_users();
  user.set_name(name);
  user.set_no_password(true);
  for (const YamlNode& field : entry.items) {
    if (field.key != "password-file") {
      const absl::Status read = ReadList(field, user, bytes);
      if (!read.ok()) return UserError(entry, field.line, Message(read));
      continue;
    }
    if (!field.IsScalar() || field.text.empty()) {
      return UserError(entry, field.line, "password-file must be a path");
    }
    user.set_no_password(false);
    const absl::StatusOr<PasswordFile> password = read_password(field.text);
    if (password.ok()) file.passwords[name] = *password;
    file.password_error.Update(password.status());
  }
  return absl::OkStatus();
}

absl::StatusOr<UsersFile> ReadUsers(const YamlNode& map, PasswordReader read_password) {
  // An empty file is an error rather than "no users", because a failed write can leave one behind.
  if (!map.IsMap() || map.items.size() > kDeclaredUsersMax) {
    return FailedPrecondition("must be a map of at most {} users, or {{}}", kDeclaredUsersMax);
  }
  UsersFile file;
  size_t bytes = 0;
  for (const YamlNode& entry : map.items) {
    RETURN_IF_ERROR(ReadUser(entry, read_password, file, bytes));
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
  const absl::StatusOr<YamlNode> map = LoadYaml(text, kDeclaredBytesMax);
  if (!map.ok()) return FailedPrecondition(Message(map.status()));
  const auto read_password = [&](const std::string& path) {
    return ReadPasswordFile(path, settings.bcrypt_cost, sources);
  };
  return ReadUsers(*map, read_password);
}

}  // namespace kv::auth
