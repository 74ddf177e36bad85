#include "storage/backup/base_upload.h"

#include <algorithm>

#include "base/sha256.h"
#include "base/status.h"
#include "storage/disk/files.h"

namespace kv::backup {

// Reuses stored files only if they belong to the newest base or to an unfinished upload, because
// another member may be about to delete the files of older bases.
absl::StatusOr<BaseUpload> BaseUpload::Begin(const Repository& repository,
                                             const Checkpoint& checkpoint,
                                             const std::vector<Base>& recent) {
  BaseUpload upload(repository, checkpoint);
  ASSIGN_OR_RETURN(const auto names, ListDirectory(checkpoint.env, checkpoint.path));
  ASSIGN_OR_RETURN(upload.files_, ListExpectedFiles(checkpoint.env, checkpoint.path, names));
  ASSIGN_OR_RETURN(const std::vector<Base> bases, repository.ListBases());
  upload.base_ = {.serial = bases.empty() ? 1 : bases.back().serial + 1,
                  .at = checkpoint.at,
                  .created = checkpoint.created};
  upload.manifest_.snapshot.position = {.index = checkpoint.at.index, .term = checkpoint.term};
  upload.manifest_.hash = checkpoint.hash;
  upload.manifest_.ancestors = checkpoint.ancestors;
  upload.manifest_.key_id = repository.keys().id();
  upload.manifest_.landmark = checkpoint.landmark;
  // An object is named "<serial>_<content hash>", where the serial is that of its first base.
  const auto is_recent = [&recent](uint64_t serial) {
    return std::ranges::count(recent, serial, &Base::serial) > 0;
  };
  if (!bases.empty() && !is_recent(bases.back().serial)) return upload;
  ASSIGN_OR_RETURN(upload.stored_, repository.ListFiles());
  if (bases.empty()) return upload;
  if (const auto newest = repository.ReadManifest(bases.back()); newest.ok()) {
    for (const std::string& object : newest->objects) {
      if (!is_recent(LeadingNumber(object).value_or(0))) continue;
      upload.reusable_[object.substr(object.find('_') + 1)] = object;
    }
  }
  return upload;
}

absl::StatusOr<bool> BaseUpload::Step() {
  if (const size_t done = manifest_.objects.size(); done < files_.size()) {
    RETURN_IF_ERROR(AddFile(files_[done]));
    return false;
  }
  ASSIGN_OR_RETURN(const std::vector<Base> bases, repository_.ListBases());
  if (!bases.empty() && bases.back().serial >= base_.serial) {
    return absl::AbortedError("another member created a base first");
  }
  RETURN_IF_ERROR(repository_.Put(base_.Name(), manifest_.Encode()));
  return true;
}

absl::Status BaseUpload::AddFile(const ExpectedFile& written) {
  const std::string& name = written.name;
  const std::string path = checkpoint_.path + "/" + name;
  ManifestEntry file{.name = name};
  Sha256 sum;
  for (CheckedFile input(checkpoint_.env, checkpoint_.path, written);;) {
    ASSIGN_OR_RETURN(const std::string piece, input.Next());
    if (piece.empty()) break;
    sum.Append(piece);
    file.bytes += piece.size();
    file.crc32c = Crc32c(piece, file.crc32c);
  }
  const std::string content = repository_.keys().NameFor(sum.Finish());
  const auto is_stored = [&](const std::string& object) {
    return stored_[object] == Keyring::SealedBytes(file.bytes);
  };
  std::string object = reusable_[content];  // Empty if no reusable object has this content.
  const bool reuses = is_stored(object);
  if (!reuses) object = fmt::format("{}_{}", NumberName(base_.serial), content);
  // Skip the upload if the object is reused, or if an unfinished upload left a copy. Authenticate
  // such a copy first, because no manifest lists it and an attacker can guess its name.
  const bool has_copy =
      reuses || (is_stored(object) && repository_.Authenticate(kFilesFolder + object).ok());
  if (!has_copy) {
    CheckedFile input(checkpoint_.env, checkpoint_.path, {name, file.bytes, file.crc32c});
    RETURN_IF_ERROR(repository_.Put(kFilesFolder + object, [&input] { return input.Next(); }));
    uploaded_bytes_ += file.bytes;
  }
  manifest_.snapshot.files.push_back(std::move(file));
  manifest_.objects.push_back(std::move(object));
  return RemoveFile(checkpoint_.env, path);
}

}  // namespace kv::backup
