#include "server/api/rpc/strict_json.h"

#include <fmt/format.h>
#include <fmt/ranges.h>

#include <algorithm>
#include <nlohmann/json.hpp>
#include <string>
#include <utility>
#include <vector>

#include "absl/container/inlined_vector.h"
#include "absl/strings/numbers.h"

namespace kv::api {
namespace {

using google::protobuf::Descriptor;
using google::protobuf::FieldDescriptor;

constexpr size_t kNameBytesMax = 64;  // Longer than the name of any field.

bool IsInteger(const FieldDescriptor& field) {
  const FieldDescriptor::CppType type = field.cpp_type();
  return type == FieldDescriptor::CPPTYPE_INT32 || type == FieldDescriptor::CPPTYPE_INT64 ||
         type == FieldDescriptor::CPPTYPE_UINT32 || type == FieldDescriptor::CPPTYPE_UINT64;
}

// Follows the parser's events through the message type. It stops at the first value that has no
// field, so the type limits the depth of the input.
class FieldChecker final : public nlohmann::json::json_sax_t {
 public:
  explicit FieldChecker(const Descriptor* type) : type_(type) {}

  const absl::Status& status() const { return status_; }

  // In protobuf's JSON, null is the same as leaving a field out. It has no meaning in a list.
  bool null() override {
    if (open_.empty()) return NotAnObject();
    return !open_.back().in_list || Refuse("field {} must not be null", Path());
  }
  bool boolean(bool) override { return BeginValue(/*is_object=*/false); }
  bool number_integer(number_integer_t) override { return BeginValue(/*is_object=*/false); }
  bool number_unsigned(number_unsigned_t) override { return BeginValue(/*is_object=*/false); }
  bool number_float(number_float_t, const string_t&) override {
    return BeginValue(/*is_object=*/false);
  }
  bool string(string_t& text) override {
    const FieldDescriptor* field = open_.empty() ? nullptr : open_.back().field;
    double number = 0;
    if (field != nullptr && IsInteger(*field) && !absl::SimpleAtod(text, &number)) {
      return Refuse("field {} must be a whole number, without a unit", Path());
    }
    return BeginValue(/*is_object=*/false);
  }
  bool binary(binary_t&) override { return false; }  // JSON text has no binary values.

  bool start_object(size_t) override {
    if (!open_.empty() && !BeginValue(/*is_object=*/true)) return false;
    const Descriptor* type = open_.empty() ? type_ : open_.back().field->message_type();
    open_.emplace_back().type = type;
    return true;
  }
  bool end_object() override {
    open_.pop_back();
    ended_ = open_.empty();
    if (!ended_) ++open_.back().index;
    return true;
  }

  bool start_array(size_t) override {
    if (open_.empty()) return NotAnObject();
    Object& object = open_.back();
    if (object.in_list || !object.field->is_repeated()) {
      return Refuse("field {} must not be a list", Path());
    }
    object.in_list = true;
    object.index = 0;
    return true;
  }
  bool end_array() override {
    open_.back().in_list = false;
    return true;
  }

  bool key(string_t& name) override {
    Object& object = open_.back();
    object.field = nullptr;
    for (int i = 0; i < object.type->field_count(); ++i) {
      const FieldDescriptor* field = object.type->field(i);
      if (field->name() == name || field->json_name() == name) object.field = field;
    }
    if (object.field == nullptr) return UnknownField(name);
    if (std::ranges::count(object.named, object.field) > 0) {
      return Refuse("field {} appears more than once", Path());
    }
    object.named.push_back(object.field);
    return true;
  }

  bool parse_error(size_t position, const std::string&, const nlohmann::json::exception&) override {
    if (ended_) {
      return Refuse(
          "unexpected text after the JSON object, near byte {}; send one object per request",
          position);
    }
    return Refuse("the request is not valid JSON near byte {}; it must be uncompressed UTF-8",
                  position);
  }

 private:
  using Fields = absl::InlinedVector<const FieldDescriptor*, 8>;
  struct Object {
    const Descriptor* type = nullptr;
    const FieldDescriptor* field = nullptr;  // The field whose value comes next.
    bool in_list = false;
    size_t index = 0;  // The position in the list.
    Fields named;
    Fields chosen;  // The fields of a oneof that have a value.
  };

  bool BeginValue(bool is_object) {
    if (open_.empty()) return NotAnObject();
    Object& object = open_.back();
    if (is_object != (object.field->message_type() != nullptr)) {
      return Refuse("field {} must {}be an object", Path(), is_object ? "not " : "");
    }
    if (!is_object) ++object.index;
    if (object.field->containing_oneof() == nullptr) return true;
    for (const FieldDescriptor* other : object.chosen) {
      if (other->containing_oneof() == object.field->containing_oneof()) {
        return Refuse("field {} cannot be combined with {}", Path(), other->name());
      }
    }
    object.chosen.push_back(object.field);
    return true;
  }

  // The path of the current field, such as writes[1].put.key.
  std::string Path() const {
    std::string path;
    for (const Object& object : open_) {
      if (!path.empty()) path += '.';
      if (object.field != nullptr) path += object.field->name();
      if (object.in_list) path += fmt::format("[{}]", object.index);
    }
    return path;
  }

  bool UnknownField(std::string_view name) {
    const Descriptor& type = *open_.back().type;
    std::vector<std::string_view> known;
    for (int i = 0; i < type.field_count(); ++i) known.emplace_back(type.field(i)->name());
    if (known.empty()) known.emplace_back("none");
    return Refuse("unknown field \"{}{}\"; the fields of {} are: {}", Path(),
                  name.substr(0, kNameBytesMax), type.full_name(), fmt::join(known, ", "));
  }

  bool NotAnObject() { return Refuse("the request must be a JSON object"); }

  template <typename... Args>
  bool Refuse(fmt::format_string<Args...> format, Args&&... args) {
    status_ = absl::InvalidArgumentError(fmt::format(format, std::forward<Args>(args)...));
    return false;
  }

  const Descriptor* const type_;
  absl::InlinedVector<Object, 4> open_;  // The outermost object comes first.
  bool ended_ = false;                   // The outermost object is complete.
  absl::Status status_;
};

absl::Status CheckFields(const Descriptor& type, std::string_view json) {
  FieldChecker checker(&type);
  nlohmann::json::sax_parse(json, &checker);
  return checker.status();
}

// Truncates every string. `json` must not contain a backslash, so that its quotes come in pairs.
std::string WithShortStrings(std::string_view json) {
  std::string outline;
  for (bool in_string = false; !json.empty(); in_string = !in_string) {
    const size_t quote = json.find('"');
    if (quote == json.npos) return outline.append(json);
    outline.append(json.substr(0, in_string ? std::min(quote, kNameBytesMax) : quote)) += '"';
    json.remove_prefix(quote + 1);
  }
  return outline;
}

}  // namespace

absl::Status CheckStrictJson(const Descriptor& type, std::string_view json) {
  // Parsing a large value twice would almost double the cost of a put, so skip most of each string.
  // Only an error needs the full text, for its position.
  if (json.find('\\') == json.npos && CheckFields(type, WithShortStrings(json)).ok()) {
    return absl::OkStatus();
  }
  return CheckFields(type, json);
}

}  // namespace kv::api
