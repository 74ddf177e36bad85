// The command `kvctl edit`: opens a value in an editor and writes it back with compare-and-swap.
#include <fmt/format.h>

#include <cerrno>
#include <cstdio>
#include <cstring>
#include <string>

#include "base/file.h"
#include "base/quoting.h"
#include "client/cpp/backend.h"
#include "client/kvctl/cli/environment.h"
#include "client/kvctl/keys/commands.h"
#include "client/kvctl/keys/program.h"
#include "client/kvctl/remote/session.h"
#include "client/kvctl/remote/single_key.h"

namespace kv::kvctl {
namespace {

// Writes a new temporary file that only this user can read. Returns its path.
absl::StatusOr<std::string> WriteTemporaryFile(const std::string& content) {
  std::string path = EnvironmentVariable("TMPDIR", "/tmp") + "/kvctl-edit-XXXXXX";
  const int file = mkstemp(path.data());
  const std::string why = file < 0 ? std::strerror(errno) : "";
  if (file < 0) return InvalidArgument("cannot create the temporary file {}: {}", path, why);
  std::FILE* const stream = fdopen(file, "w");
  const bool written = std::fwrite(content.data(), 1, content.size(), stream) == content.size();
  if (std::fclose(stream) == 0 && written) return path;
  std::remove(path.c_str());
  return InvalidArgument("cannot write the value to " + path + "; is the disk full?");
}

pb::TxnRequest PutIfUnchanged(const std::string& key, const mvccpb::KeyValue* before,
                              const std::string& value) {
  const int64_t revision = before == nullptr ? 0 : before->mod_revision();
  const bool has_lease = before != nullptr && before->lease() != 0;
  pb::TxnRequest request = IfModRevision(key, revision);
  pb::PutRequest& put = *request.add_success()->mutable_request_put();
  put.set_key(key);
  put.set_value(value);
  put.set_ignore_lease(has_lease);
  return request;
}

// Explains a failed compare-and-swap: another client has changed or deleted the key.
std::string DescribeConflict(const pb::TxnResponse& response) {
  if (response.responses_size() > 0 && response.responses(0).response_range().kvs_size() > 0) {
    return fmt::format("the key was modified concurrently, at revision {}",
                       response.responses(0).response_range().kvs(0).mod_revision());
  }
  return "the key was deleted concurrently";
}

// Reports that the write failed, and tells the user which file still holds the edited text.
int KeepFile(const Session& session, Exit code, std::string_view what, const std::string& key,
             const std::string& path) {
  return Fail(
      code, fmt::format("{0}. Your text is saved in {1}. Check the current value with `{2} get "
                        "{3}`, then write yours with `{2} put {3} < {4}`, or edit again",
                        what, path, session.command_line(),
                        (key.starts_with('-') ? "-- " : "") + ShellQuoted(key), ShellQuoted(path)));
}

}  // namespace

Outcome Edit(const Arguments& arguments) {
  ASSIGN_OR_RETURN(const Session session, Session::Open(arguments));
  const std::string& key = arguments.rest[0];
  auto found = session.Call(client::kRange, client::RequestFor({key}));
  if (!found.ok()) return Fail(found);
  const mvccpb::KeyValue* before =
      found.response.kvs_size() == 0 ? nullptr : &found.response.kvs(0);
  const std::string old = before == nullptr ? "" : before->value();

  absl::StatusOr<std::string> path = WriteTemporaryFile(old);
  if (!path.ok()) return Fail(kInputOutput, Text(path.status()));
  const std::string editor = EnvironmentVariable("VISUAL", EnvironmentVariable("EDITOR", "vi"));
  // $EDITOR may be a command line ("code --wait"), so a shell runs it.
  if (RunProgram({"/bin/sh", "-c", editor + " \"$1\"", "sh", *path}, {}).code != 0) {
    return Fail(kError,
                fmt::format("the editor ({}) failed, so the key is unchanged. Your text is in {}. "
                            "Set $VISUAL or $EDITOR to choose another editor",
                            editor, *path));
  }
  absl::StatusOr<std::string> value = ReadWholeFile(*path);
  if (!value.ok()) return Fail(kInputOutput, Text(value.status()));
  // Remove the final newline that editors add, unless the old value had one.
  if (!old.ends_with('\n') && value->ends_with('\n')) value->pop_back();
  if (*value == old) {
    std::remove(path->c_str());
    PrintResult(arguments,
                before == nullptr ? "empty text; the key was not created\n" : "not changed\n",
                {{"changed", false}});
    return kOk;
  }
  auto answer = session.Call(client::kTxn, PutIfUnchanged(key, before, *value));
  if (!answer.ok())
    return KeepFile(session, ExitCodeOf(answer.status), ErrorText(answer), key, *path);
  if (!answer.response.succeeded()) {
    return KeepFile(
        session, kConflict,
        fmt::format("{} was not written: {}", GoQuoted(key), DescribeConflict(answer.response)),
        key, *path);
  }
  std::remove(path->c_str());
  PrintResult(arguments, "OK\n",
              {{"changed", true}, {"revision", answer.response.header().revision()}});
  return kOk;
}

}  // namespace kv::kvctl
