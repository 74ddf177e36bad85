#include "tests/sim/sim_disk.h"

#include <rocksdb/env.h>

#include <algorithm>
#include <array>
#include <deque>
#include <set>
#include <utility>

#include "base/check.h"
#include "base/status.h"
#include "server/raft/members.h"
#include "storage/disk/disk_error.h"
#include "storage/disk/files.h"
#include "storage/mvcc/keys.h"
#include "tests/sim/replayable_rocksdb.h"

namespace kv::sim {
namespace {

constexpr std::string_view kImage = "/IMAGE";
constexpr std::string_view kStore = "/STORE";

// The key of a log entry, as storage/README.md describes it. Written again here on purpose: the
// checks must not read the log through the code that they check.
std::string EntryKey(Index index) {
  std::string key(9, 'e');
  for (size_t i = 0; i < 8; ++i) key[1 + i] = static_cast<char>(index >> (8 * (7 - i)));
  return key;
}

uint64_t Integer(std::string_view bytes, size_t at) {
  uint64_t value = 0;
  for (size_t i = 8; i-- > 0;) value = (value << 8) | static_cast<unsigned char>(bytes[at + i]);
  return value;
}

size_t FileKindOf(std::string_view key) {
  return key.empty() ? 0 : static_cast<unsigned char>(key.front());
}

absl::Status Gone() {
  return MakeStatus(absl::StatusCode::kUnavailable, "the process that opened this database died");
}
absl::Status Full() {
  return MakeStatus(absl::StatusCode::kResourceExhausted, "no space left on device");
}

}  // namespace

class SimCursor;

// The newest rows, and an undo log for two purposes: a power loss goes back to the durable state,
// and a view reads the state at which it was made.
class SimStore {
 public:
  using Sequence = uint64_t;  // Number of a batch.
  using Rows = std::map<std::string, std::string, std::less<>>;

  explicit SimStore(bool write_ahead_log) : write_ahead_log_(write_ahead_log) {
    written_.fill(rows_.end());
  }

  Sequence last() const { return last_; }
  Sequence durable() const { return durable_; }
  bool write_ahead_log() const { return write_ahead_log_; }
  const Rows& rows() const { return rows_; }

  // `durable`: this batch and all earlier ones are on the disk when it returns.
  void Apply(const WriteSet& writes, bool durable);
  void MakeDurable();
  // Undoes all batches after `kept`. There must be no open views.
  void RollBackTo(Sequence kept);

  // The value after batch `at`. Null: there is no such row.
  const std::string* Get(std::string_view key, Sequence at) const;
  Rows RowsAt(Sequence at) const;
  // A pinned state stays readable until it is unpinned.
  void Pin(Sequence at);
  void Unpin(Sequence at);
  // Registers a cursor, to call its Leave before the rows change.
  void Open(SimCursor* cursor) { cursors_.push_back(cursor); }
  void Close(SimCursor* cursor) { std::erase(cursors_, cursor); }

  // Without views and cursors.
  std::shared_ptr<SimStore> Copy() const;
  // Flips a bit of a row's value. False: there is no such row.
  bool FlipBit(std::string_view key, uint64_t bit);
  uint64_t Bytes() const;  // Total size of keys and values.
  // Writes the rows after batch `at` into the image of a checkpoint; Decode reads it.
  std::string Encode(Sequence at) const;
  void Decode(std::string_view image);

  // Fails, and tells the owner of the database, if `found` is true.
  absl::Status Check(bool found) const {
    const bool fails = read_fails && read_fails();
    if (!found && !fails) return absl::OkStatus();
    absl::Status error = fails ? DiskError(DataLoss("a simulated read: Input/output error"),
                                           DiskErrorType::kTransient)
                               : DiskError(DataLoss("a simulated file is damaged"));
    if (on_corruption) on_corruption(error);
    return error;
  }
  absl::Status CheckRow(std::string_view key) const {
    return Check(rot && unreadable.contains(key));
  }

  std::function<bool()> read_fails;
  std::optional<Rot> rot;
  std::set<std::string, std::less<>> unreadable;
  std::function<void(const absl::Status&)> on_corruption;

 private:
  // A row as it was before a batch changed it.
  struct Before {
    Sequence batch = 0;
    std::string key;
    std::optional<std::string> value;  // Empty: the row did not exist.
  };
  struct Reading {
    Sequence at = 0;
    int readers = 0;
  };

  // The row of `key` and true; or the next row and false.
  std::pair<Rows::iterator, bool> Place(std::string_view key);
  void Put(std::string_view key, std::string_view value);
  Rows::iterator Delete(Rows::iterator row);
  void Undo(Rows& rows, Sequence to) const;
  void Forget();

  const bool write_ahead_log_;
  Rows rows_;
  // The row last written for each first byte of a key. A fast path, because the next write is often
  // to the same row or to the one after it. The end: unknown.
  std::array<Rows::iterator, 256> written_;
  Sequence last_ = 0;
  Sequence durable_ = 0;
  std::deque<Before> undo_;    // Oldest first.
  bool undoable_ = true;       // Whether the current batch must be recorded in `undo_`.
  std::vector<Reading> pins_;  // Oldest first; usually only a few.
  std::vector<SimCursor*> cursors_;
};

class SimView final : public DatabaseView, public std::enable_shared_from_this<SimView> {
 public:
  // `at` must be the last batch of the store, or the last durable one.
  SimView(Scheduler* scheduler, std::shared_ptr<SimStore> store, SimStore::Sequence at)
      : scheduler_(scheduler), store_(std::move(store)), at_(at) {
    store_->Pin(at_);
  }
  ~SimView() override { store_->Unpin(at_); }
  SimView(const SimView&) = delete;
  SimView& operator=(const SimView&) = delete;

  absl::StatusOr<std::optional<std::string>> Get(std::string_view key) const override {
    scheduler_->AddWork(kDiskWork);
    return GetFromMemory(key);
  }
  absl::StatusOr<std::optional<std::string>> GetFromMemory(std::string_view key) const override {
    RETURN_IF_ERROR(store_->CheckRow(key));
    const std::string* value = store_->Get(key, at_);
    return value == nullptr ? std::nullopt : std::optional(*value);
  }
  std::unique_ptr<Cursor> NewCursor(std::string_view lower, std::string_view upper) const override;

 private:
  friend class SimCursor;
  Scheduler* const scheduler_;
  const std::shared_ptr<SimStore> store_;
  const SimStore::Sequence at_;
};

// Reads the store's own rows until they change. When it is moved after that, it continues in a
// copy of the rows as of its view.
class SimCursor final : public Cursor {
 public:
  SimCursor(std::shared_ptr<const SimView> view, std::string_view lower, std::string_view upper)
      : view_(std::move(view)), lower_(lower), upper_(upper) {
    if (view_->at_ != view_->store_->last()) return;
    rows_ = &view_->store_->rows();
    view_->store_->Open(this);
  }
  ~SimCursor() override { view_->store_->Close(this); }
  SimCursor(const SimCursor&) = delete;
  SimCursor& operator=(const SimCursor&) = delete;

  void Seek(std::string_view key) override {
    Settle();
    at_ = rows_->lower_bound(std::max(key, std::string_view(lower_)));
    Arrive(at_ != rows_->end() && (upper_.empty() || at_->first < upper_));
  }
  void SeekForPrev(std::string_view key) override {
    Settle();
    const bool beyond = !upper_.empty() && key >= upper_;
    at_ = beyond ? rows_->lower_bound(upper_) : rows_->upper_bound(key);
    StepBack();
  }
  void Next() override {
    Settle();
    ++at_;
    Arrive(at_ != rows_->end() && (upper_.empty() || at_->first < upper_));
  }
  void Prev() override {
    Settle();
    StepBack();
  }
  bool Valid() const override { return valid_; }
  std::string_view key() const override { return rows_ == nullptr ? left_.first : at_->first; }
  std::string_view value() const override { return rows_ == nullptr ? left_.second : at_->second; }
  absl::Status status() const override { return status_; }

  // The store calls this before its rows change.
  void Leave() {
    if (valid_) left_ = *at_;
    rows_ = nullptr;
  }

 private:
  void Settle() {
    if (rows_ != nullptr) return;
    copy_ = view_->store_->RowsAt(view_->at_);
    rows_ = &copy_;
    at_ = valid_ ? copy_.find(left_.first) : copy_.end();
  }
  void StepBack() { Arrive(at_ != rows_->begin() && (--at_)->first >= lower_); }
  void Arrive(bool at_row) {
    status_ = at_row ? view_->store_->CheckRow(at_->first) : absl::OkStatus();
    valid_ = at_row && status_.ok();
  }

  const std::shared_ptr<const SimView> view_;
  const std::string lower_;
  const std::string upper_;
  const SimStore::Rows* rows_ = nullptr;  // Null: the store has changed since the last move.
  SimStore::Rows::const_iterator at_;
  bool valid_ = false;
  absl::Status status_;
  std::pair<std::string, std::string> left_;  // The current row, kept when the store changed.
  SimStore::Rows copy_;
};

std::unique_ptr<Cursor> SimView::NewCursor(std::string_view lower, std::string_view upper) const {
  scheduler_->AddWork(kDiskWork);
  return std::make_unique<SimCursor>(shared_from_this(), lower, upper);
}

std::pair<SimStore::Rows::iterator, bool> SimStore::Place(std::string_view key) {
  const Rows::iterator written = written_[FileKindOf(key)];
  const int order = written == rows_.end() ? -1 : key.compare(written->first);
  if (order == 0) return {written, true};
  if (order > 0) {
    const auto next = std::next(written);
    const int behind = next == rows_.end() ? -1 : key.compare(next->first);
    if (behind <= 0) return {next, behind == 0};
  }
  const auto row = rows_.lower_bound(key);
  return {row, row != rows_.end() && row->first == key};
}

void SimStore::Put(std::string_view key, std::string_view value) {
  auto [row, there] = Place(key);
  std::optional<std::string> before;
  if (!there) {
    row = rows_.emplace_hint(row, key, value);
  } else if (undoable_) {
    before = std::exchange(row->second, std::string(value));
  } else {
    row->second.assign(value);
  }
  written_[FileKindOf(key)] = row;
  if (undoable_) undo_.push_back({.batch = last_, .key = row->first, .value = std::move(before)});
}

SimStore::Rows::iterator SimStore::Delete(Rows::iterator row) {
  Rows::iterator& written = written_[FileKindOf(row->first)];
  if (written == row) written = rows_.end();
  if (undoable_) {
    undo_.push_back({.batch = last_, .key = row->first, .value = std::move(row->second)});
  }
  return rows_.erase(row);
}

void SimStore::Apply(const WriteSet& writes, bool durable) {
  for (SimCursor* cursor : cursors_) cursor->Leave();
  cursors_.clear();
  ++last_;
  undoable_ = !durable || !pins_.empty();
  for (const WriteSet::Change& change : writes.changes()) {
    if (change.value) {
      Put(change.key, *change.value);
    } else if (change.upper.empty()) {
      if (const auto row = rows_.find(change.key); row != rows_.end()) Delete(row);
    } else {
      auto row = rows_.lower_bound(change.key);
      while (row != rows_.end() && row->first < change.upper) row = Delete(row);
    }
  }
  if (durable) MakeDurable();
}

void SimStore::MakeDurable() {
  durable_ = last_;
  Forget();
}

// Drops undo records that neither a power loss nor a view needs.
void SimStore::Forget() {
  const Sequence needed = pins_.empty() ? durable_ : std::min(durable_, pins_.front().at);
  while (!undo_.empty() && undo_.front().batch <= needed) undo_.pop_front();
}

void SimStore::Undo(Rows& rows, Sequence to) const {
  for (auto before = undo_.rbegin(); before != undo_.rend() && before->batch > to; ++before) {
    if (before->value) {
      rows.insert_or_assign(before->key, *before->value);
    } else {
      rows.erase(before->key);
    }
  }
}

void SimStore::RollBackTo(Sequence kept) {
  KV_CHECK(kept == durable_ || kept == last_, "can only keep all batches or the durable ones");
  written_.fill(rows_.end());
  Undo(rows_, kept);
  while (!undo_.empty() && undo_.back().batch > kept) undo_.pop_back();
  last_ = kept;
}

std::shared_ptr<SimStore> SimStore::Copy() const {
  auto copy = std::make_shared<SimStore>(write_ahead_log_);
  copy->rows_ = rows_;
  copy->written_.fill(copy->rows_.end());
  copy->last_ = last_;
  copy->durable_ = durable_;
  copy->undo_ = undo_;
  return copy;
}

const std::string* SimStore::Get(std::string_view key, Sequence at) const {
  if (at != last_) {
    // The first change after `at` recorded the value as of `at`.
    auto before = std::ranges::upper_bound(undo_, at, {}, &Before::batch);
    before = std::find_if(before, undo_.end(), [key](const Before& b) { return b.key == key; });
    if (before != undo_.end()) return before->value ? &*before->value : nullptr;
  }
  Rows::const_iterator row = written_[FileKindOf(key)];
  if (row == rows_.end() || row->first != key) row = rows_.find(key);
  return row == rows_.end() ? nullptr : &row->second;
}

SimStore::Rows SimStore::RowsAt(Sequence at) const {
  Rows rows = rows_;
  Undo(rows, at);
  return rows;
}

void SimStore::Pin(Sequence at) {
  auto pin = std::ranges::lower_bound(pins_, at, {}, &Reading::at);
  if (pin == pins_.end() || pin->at != at) pin = pins_.insert(pin, {.at = at});
  ++pin->readers;
}

void SimStore::Unpin(Sequence at) {
  const auto pin = std::ranges::find(pins_, at, &Reading::at);
  if (--pin->readers == 0) pins_.erase(pin);
}

bool SimStore::FlipBit(std::string_view key, uint64_t bit) {
  const auto row = rows_.find(key);
  if (row == rows_.end() || row->second.empty()) return false;
  const size_t at = bit / 8 % row->second.size();
  row->second[at] = static_cast<char>(row->second[at] ^ (1 << (bit % 8)));
  return true;
}

uint64_t SimStore::Bytes() const {
  uint64_t bytes = 0;
  for (const auto& [key, value] : rows_) bytes += key.size() + value.size();
  return bytes;
}

std::string SimStore::Encode(Sequence at) const {
  std::string image;
  for (const auto& [key, value] : RowsAt(at)) {
    PutBytes(image, key);
    PutBytes(image, value);
  }
  return image;
}

void SimStore::Decode(std::string_view image) {
  ++last_;
  ByteReader reader(image);
  while (!reader.AtEnd()) {
    const std::string_view key = reader.Bytes();
    const std::string_view value = reader.Bytes();
    KV_CHECK(reader.ok(), "a verified checkpoint is truncated");
    rows_.emplace_hint(rows_.end(), key, value);
  }
  MakeDurable();
}

class SimScrubPass final : public ScrubPass {
 public:
  explicit SimScrubPass(std::shared_ptr<SimStore> store) : store_(std::move(store)) {}
  uint64_t bytes_left() const override { return store_ == nullptr ? 0 : 1 << 20; }
  absl::Status Step() override {
    const std::shared_ptr<SimStore> store = std::move(store_);
    return store->Check(store->rot.has_value());
  }

 private:
  std::shared_ptr<SimStore> store_;
};

class SimDatabase final : public Database {
 public:
  SimDatabase(SimDisk* disk, std::shared_ptr<SimStore> store, bool read_only)
      : disk_(disk), life_(disk->life_), store_(std::move(store)), read_only_(read_only) {}

  absl::StatusOr<std::optional<std::string>> Get(std::string_view key) const override {
    return At(key, store_->last());
  }
  absl::StatusOr<std::optional<std::string>> GetPersisted(std::string_view key) const override {
    return At(key, store_->durable());
  }
  std::shared_ptr<const DatabaseView> View() const override {
    return std::make_shared<SimView>(disk_->scheduler_, store_, store_->last());
  }

  absl::Status Write(const WriteSet& writes, Sync sync) override {
    KV_CHECK(sync == Sync::kNo || store_->write_ahead_log(),
             "a synced write needs a write-ahead log");
    disk_->scheduler_->AddWork(kDiskWork);
    if (disk_->life_ != life_) return Gone();
    if (read_only_) return absl::OkStatus();
    if (disk_->errors_.writes && store_->write_ahead_log())
      return DiskError(Unavailable("Input/output error"), DiskErrorType::kTransient);
    if (disk_->full_ && store_->write_ahead_log()) return Full();
    if (sync == Sync::kYes) {
      ++disk_->syncs_;
      const SyncFault fault = std::exchange(disk_->next_sync_, SyncFault::kNone);
      if (fault == SyncFault::kUnheard) store_->Apply(writes, /*durable=*/true);
      if (fault != SyncFault::kNone) {
        return MakeStatus(absl::StatusCode::kUnavailable, "input/output error");
      }
    }
    const bool by_itself = sync == Sync::kNo && !store_->write_ahead_log() &&
                           disk_->flush_one_in_ > 0 &&
                           disk_->scheduler_->Below(disk_->flush_one_in_) == 0;
    store_->Apply(writes, /*durable=*/sync == Sync::kYes || by_itself);
    return absl::OkStatus();
  }
  absl::Status Flush() override {
    disk_->scheduler_->AddWork(kDiskWork);
    if (disk_->life_ != life_) return Gone();
    if (disk_->full_) return Full();
    if (disk_->flushes_fail_ || disk_->errors_.writes)
      return DiskError(Unavailable("Input/output error"), DiskErrorType::kTransient);
    store_->MakeDurable();
    return absl::OkStatus();
  }
  absl::StatusOr<std::shared_ptr<const DatabaseView>> Checkpoint(const std::string& path) override {
    if (disk_->life_ != life_) return Gone();
    RETURN_IF_ERROR(store_->Check(store_->rot.has_value()));
    RETURN_IF_ERROR(FromRocks(disk_->env()->CreateDir(path), "checkpoint"));
    const SimStore::Sequence durable = store_->durable();
    RETURN_IF_ERROR(
        WriteFileAtomically(disk_->env(), path + std::string(kImage), store_->Encode(durable)));
    if (disk_->lasting_file_) {
      RETURN_IF_ERROR(WriteFileAtomically(disk_->env(), path + "/TABLE", EncodeU64(durable / 50)));
    }
    RETURN_IF_ERROR(SyncDirectory(disk_->env(), ParentDirectory(path)));
    return std::make_shared<SimView>(disk_->scheduler_, store_, durable);
  }
  absl::StatusOr<bool> Reclaim() override { return true; }  // There are no files to clean up.
  absl::StatusOr<std::unique_ptr<ScrubPass>> Scrub() const override {
    return std::make_unique<SimScrubPass>(store_);
  }
  absl::Status CheckFilesExist() const override {
    return store_->Check(store_->rot == Rot::kMissing);
  }
  absl::Status Recheck(std::string_view) const override {
    return store_->Check(store_->rot.has_value());
  }
  // Includes rows that are only in memory.
  uint64_t SizeOnDisk() const override { return store_->Bytes(); }
  DatabaseMemory Memory() const override { return {}; }
  absl::Status ReleaseBuffers() override { return absl::OkStatus(); }

 private:
  absl::StatusOr<std::optional<std::string>> At(std::string_view key, uint64_t at) const {
    disk_->scheduler_->AddWork(kDiskWork);
    RETURN_IF_ERROR(store_->CheckRow(key));
    const std::string* value = store_->Get(key, at);
    return value == nullptr ? std::nullopt : std::optional(*value);
  }

  SimDisk* const disk_;
  const uint64_t life_;
  const std::shared_ptr<SimStore> store_;
  const bool read_only_;
};

SimDisk::SimDisk(Scheduler* scheduler, bool real_rocksdb)
    : scheduler_(scheduler),
      real_rocksdb_(real_rocksdb),
      files_(std::make_unique<test::FaultDisk>(test::DiskImage(), test::FaultDisk::Trace::kNone)) {}

SimDisk::~SimDisk() = default;

OpenDatabase SimDisk::opener() {
  return [this](const std::string& path, const DatabaseOptions& options) {
    return real_rocksdb_ ? OpenReplayableRocksDatabase(env(), path, options) : Open(path, options);
  };
}

absl::StatusOr<std::unique_ptr<Database>> SimDisk::Open(const std::string& path,
                                                        const DatabaseOptions& options) {
  ASSIGN_OR_RETURN(const bool exists, FileExists(env(), path));
  std::optional<std::string> name;
  std::optional<std::string> image;
  if (exists) {
    ASSIGN_OR_RETURN(name, ReadFile(env(), path + std::string(kStore)));
    ASSIGN_OR_RETURN(image, ReadFile(env(), path + std::string(kImage)));
  }
  if (!name && !image && !options.create_if_missing) {
    return MakeStatus(absl::StatusCode::kNotFound, "there is no database in {}", path);
  }
  if (!exists) RETURN_IF_ERROR(CreateDirectory(env(), path));
  uint64_t id = 0;
  std::shared_ptr<SimStore> store;
  if (name) {
    ByteReader reader(*name);
    id = reader.U64();
    store = stores_.at(id);
    if (store->rot >= Rot::kManifest) return absl::DataLossError(path + " is damaged");
    // What recovery has read must not be lost later (storage/README.md).
    if (options.write_ahead_log && !options.read_only) store->MakeDurable();
  } else {
    store = std::make_shared<SimStore>(options.write_ahead_log);
    if (image) store->Decode(*image);
    id = stores_.size() + 1;
    stores_.emplace(id, store);
    std::string bytes;
    PutU64(bytes, id);
    RETURN_IF_ERROR(WriteFileAtomically(env(), path + std::string(kStore), bytes));
  }
  store->read_fails = [this, log = options.write_ahead_log] {
    return FailsRead(log ? errors_.log : errors_.state);
  };
  if (!options.read_only) {
    store->on_corruption = options.on_corruption;
    (options.write_ahead_log ? log_store_ : state_store_) = id;
  }
  return std::make_unique<SimDatabase>(this, std::move(store), options.read_only);
}

// The checks of a run read the disk too, but outside of all loops.
bool SimDisk::FailsRead(bool part) const {
  return part && errors_.permille > 0 && scheduler_->current() != nullptr &&
         scheduler_->Permille(errors_.permille);
}

void SimDisk::SetPassingErrors(const PassingErrors& errors) {
  errors_ = errors;
  files_->FailReads([this] { return FailsRead(errors_.files); });
  files_->Heal();
  if (errors_.writes)
    files_->FailAt(0, test::FaultDisk::Fault::kIoError, test::FaultDisk::Repeat::kEver);
}

void SimDisk::FailStateRead() {
  SimStore& store = *stores_.at(state_store_);
  auto usual = std::exchange(store.read_fails, [] { return true; });
  store.Check(/*found=*/false).IgnoreError();
  store.read_fails = std::move(usual);
}

void SimDisk::CutPower() {
  ++life_;
  next_sync_ = SyncFault::kNone;
  const uint64_t policy = scheduler_->Below(std::size(test::kPowerLosses));
  const uint64_t seed = scheduler_->Draw();
  test::DiskImage image = files_->image().AfterPowerLoss(test::kPowerLosses[policy], seed);
  files_->FailAt(0, test::FaultDisk::Fault::kCut, test::FaultDisk::Repeat::kEver);
  replaced_.push_back(std::exchange(
      files_, std::make_unique<test::FaultDisk>(std::move(image), test::FaultDisk::Trace::kNone)));
  for (auto& [id, store] : stores_) {
    const bool lucky = scheduler_->Below(4) == 0;
    store->RollBackTo(lucky ? store->last() : store->durable());
    store->MakeDurable();
  }
  SetPassingErrors(errors_);
  if (full_) SetFull(true);
}

void SimDisk::KillProcess() {
  ++life_;
  next_sync_ = SyncFault::kNone;
  test::DiskImage image = files_->image();
  files_->FailAt(0, test::FaultDisk::Fault::kCut, test::FaultDisk::Repeat::kEver);
  replaced_.push_back(std::exchange(
      files_, std::make_unique<test::FaultDisk>(std::move(image), test::FaultDisk::Trace::kNone)));
  for (auto& [id, store] : stores_) {
    // The page cache survives a killed process; memtables do not.
    if (!store->write_ahead_log()) {
      store->RollBackTo(store->durable());
    }
  }
  SetPassingErrors(errors_);
  if (full_) SetFull(true);
}

std::unique_ptr<SimDisk> SimDisk::Copy() const {
  auto copy = std::make_unique<SimDisk>(scheduler_, real_rocksdb_);
  copy->files_ = std::make_unique<test::FaultDisk>(files_->image(), test::FaultDisk::Trace::kNone);
  for (const auto& [id, store] : stores_) copy->stores_.emplace(id, store->Copy());
  copy->log_store_ = log_store_;
  copy->state_store_ = state_store_;
  copy->flush_one_in_ = flush_one_in_;
  return copy;
}

void SimDisk::SetFull(bool full) {
  full_ = full;
  if (full) {
    files_->FailAt(0, test::FaultDisk::Fault::kNoSpace, test::FaultDisk::Repeat::kEver);
  } else {
    files_->Heal();
  }
}

SimStore* SimDisk::LogStoreHere() const {
  const auto store = stores_.find(log_store_);
  return store == stores_.end() ? nullptr : store->second.get();
}

std::optional<SimDisk::Held> SimDisk::DurableEntry(Index index) const {
  const SimStore* store = LogStoreHere();
  if (store == nullptr) return std::nullopt;
  Held held;
  if (const std::string* base = store->Get("b", store->durable())) {
    held.base = {.index = Integer(*base, 0), .term = Integer(*base, 8)};
  }
  if (const std::string* entry = store->Get(EntryKey(index), store->durable())) {
    held.term = Integer(*entry, 0);
  }
  return held;
}

std::optional<HardState> SimDisk::DurableHardState() const {
  const SimStore* store = LogStoreHere();
  if (store == nullptr) return std::nullopt;
  const std::string* state = store->Get("h", store->durable());
  if (state == nullptr) return HardState{};
  return HardState{.term = Integer(*state, 0), .vote = Integer(*state, 8)};
}

std::vector<std::string> SimDisk::DurableConfigurations() const {
  constexpr size_t kHeadBytes = 13;  // Term, kind, checksum.
  std::vector<std::string> found;
  const SimStore* store = LogStoreHere();
  if (store == nullptr) return found;
  const std::string* base = store->Get("b", store->durable());
  for (Index index = (base == nullptr ? 0 : Integer(*base, 0)) + 1;; ++index) {
    const std::string* entry = store->Get(EntryKey(index), store->durable());
    if (entry == nullptr) return found;
    const auto kind = static_cast<EntryKind>((*entry)[8]);
    if (kind == EntryKind::kMembers) found.push_back(entry->substr(kHeadBytes));
  }
}

bool SimDisk::RotLog() {
  SimStore* store = LogStoreHere();
  if (store == nullptr) return false;
  const std::string* base = store->Get("b", store->last());
  const Index first = (base == nullptr ? 0 : Integer(*base, 0)) + 1;
  Index end = first;
  while (store->Get(EntryKey(end), store->last()) != nullptr) ++end;
  if (end == first) return false;
  const Index at = first + scheduler_->Below(end - first);
  const uint64_t bit = scheduler_->Draw();
  return store->FlipBit(EntryKey(at), bit % (uint64_t{1} << 32));
}

void SimDisk::RotDatabase(bool log, Rot rot) {
  SimStore& store = *stores_.at(log ? log_store_ : state_store_);
  store.rot = rot;
  if (rot != Rot::kRows) return;
  // The history has most rows, but entries read the current keys.
  auto row = scheduler_->Below(2) == 0
                 ? store.rows().lower_bound("k")
                 : std::next(store.rows().begin(),
                             static_cast<ptrdiff_t>(scheduler_->Below(store.rows().size())));
  for (uint64_t left = 1 + scheduler_->Below(8); left > 0 && row != store.rows().end(); --left) {
    store.unreadable.insert(row++->first);
  }
}

bool SimDisk::HasRottenDatabase() const {
  return stores_.at(log_store_)->rot || stores_.at(state_store_)->rot;
}

void SimDisk::RotFile(const std::string& path) {
  std::string bytes = ReadFile(env(), path).value().value_or("");
  const uint64_t how = scheduler_->Below(3);
  if (how == 0 || bytes.empty()) return RemoveFile(env(), path).IgnoreError();
  const size_t at = scheduler_->Below(bytes.size());
  if (how == 1) return WriteFileAtomically(env(), path, bytes.substr(0, at)).IgnoreError();
  bytes[at] = static_cast<char>(bytes[at] ^ (1 << scheduler_->Below(8)));
  std::unique_ptr<rocksdb::RandomRWFile> file;
  KV_CHECK(env()->NewRandomRWFile(path, &file, {}).ok() && file->Write(0, bytes).ok() &&
           file->Fsync().ok());
}

bool SimDisk::RotKey(std::string_view key) {
  const auto store = stores_.find(state_store_);
  if (store == stores_.end()) return false;
  // A record ends with the value (storage/README.md).
  const std::string row = CurrentKey(key);
  const std::string* record = store->second->Get(row, store->second->last());
  return record != nullptr && store->second->FlipBit(row, 8 * (record->size() - 1));
}

}  // namespace kv::sim
