#include "base/x509/names.h"

#include <arpa/inet.h>
#include <openssl/x509v3.h>

#include <algorithm>
#include <memory>
#include <optional>
#include <string_view>

#include "absl/strings/ascii.h"

namespace kv::tls {
namespace {

struct Name {
  int kind = 0;            // One of OpenSSL's GEN_… constants.
  std::string value = {};  // The name in lower case, or the 4 or 16 bytes of an IP address.
};

std::string BytesOf(const ASN1_STRING* text) {
  const unsigned char* const bytes = ASN1_STRING_get0_data(text);
  return {bytes, bytes + ASN1_STRING_length(text)};
}

// Converts a DNS, IP, e-mail or URI name. Returns nullopt for other kinds, which Go ignores.
std::optional<Name> NameOf(const GENERAL_NAME& name) {
  if (name.type == GEN_IPADD) return Name{name.type, BytesOf(name.d.ip)};
  if (name.type != GEN_DNS && name.type != GEN_EMAIL && name.type != GEN_URI) return std::nullopt;
  return Name{name.type, absl::AsciiStrToLower(BytesOf(name.d.ia5))};
}

std::vector<Name> NamesOf(const X509& certificate) {
  auto* all = static_cast<GENERAL_NAMES*>(
      X509_get_ext_d2i(&certificate, NID_subject_alt_name, nullptr, nullptr));
  std::vector<Name> names;
  for (int i = 0; i < sk_GENERAL_NAME_num(all); ++i) {
    if (const auto name = NameOf(*sk_GENERAL_NAME_value(all, i))) names.push_back(*name);
  }
  GENERAL_NAMES_free(all);
  return names;
}

// Returns the 4 or 16 bytes of the IP address in `host`, or "" if `host` is not an IP address.
std::string AddressBytes(std::string host) {
  // Strip the zone from an IPv6 address, as in fe80::1%eth0.
  if (host.find(':') < host.find('%')) host = host.substr(0, host.find('%'));
  ASN1_OCTET_STRING* address = a2i_IPADDRESS(host.c_str());
  std::string bytes = address == nullptr ? "" : BytesOf(address);
  ASN1_OCTET_STRING_free(address);
  return bytes;
}

// Turns ::ffff:1.2.3.4 into 1.2.3.4.
std::string_view Unmapped(std::string_view address) {
  constexpr std::string_view kPrefix("\0\0\0\0\0\0\0\0\0\0\xff\xff", 12);
  return address.starts_with(kPrefix) ? address.substr(kPrefix.size()) : address;
}

// Returns ".b.c" for "a.b.c", and "" if the name has only one label.
std::string_view AfterFirstLabel(std::string_view name) {
  return name.substr(std::min(name.find('.'), name.size()));
}

bool IsWellFormed(std::string_view domain) {
  return !domain.empty() && !domain.starts_with('.') && !domain.ends_with('.') &&
         domain.find("..") == std::string_view::npos &&
         std::ranges::all_of(domain, [](char c) { return c > ' ' && c <= '~' && c != '%'; });
}

// The domain in a host name, e-mail address or URI. Empty if there is none.
std::string_view DomainOf(const Name& name) {
  std::string_view text = name.value;
  if (name.kind == GEN_DNS) return text;
  if (name.kind == GEN_EMAIL) {
    return std::ranges::count(text, '@') == 1 ? text.substr(text.find('@') + 1) : "";
  }
  // The name is a URI, so extract the host from scheme://user@host:port/path. An IP address doesn't
  // count as a domain.
  const size_t colon = text.find(':');
  if (colon == std::string_view::npos || text.substr(colon, 3) != "://") return {};
  text.remove_prefix(colon + 3);
  text = text.substr(0, text.find_first_of("/?#"));
  text.remove_prefix(text.rfind('@') + 1);
  text = text.substr(0, text.find(':'));
  return text.starts_with('[') || IsAddress(std::string(text)) ? "" : text;
}

bool IsMalformedConstraint(const Name& constraint) {
  if (constraint.kind != GEN_IPADD) return constraint.value.ends_with('.');
  // An IP constraint is an address followed by a mask, each of 4 or 16 bytes.
  return constraint.value.size() != 8 && constraint.value.size() != 32;
}

// Whether `name` matches a name constraint of its kind. An IP `subtree` is an address and a mask.
bool IsWithin(const Name& name, std::string_view subtree) {
  if (name.kind == GEN_IPADD) {
    const std::string_view address = Unmapped(name.value);
    if (subtree.size() != 2 * address.size()) return false;
    for (size_t i = 0; i < address.size(); ++i) {
      if (((address[i] ^ subtree[i]) & subtree[address.size() + i]) != 0) return false;
    }
    return true;
  }
  if (name.kind == GEN_EMAIL && subtree.find('@') != std::string_view::npos) {
    return name.value == subtree;
  }
  const std::string_view domain = DomainOf(name);
  if (!domain.ends_with(subtree)) return false;
  // The suffix must begin at a label boundary: "b.c" covers "a.b.c", but not "ab.c".
  return subtree.empty() || subtree.starts_with('.') || domain == subtree ||
         domain[domain.size() - subtree.size() - 1] == '.';
}

bool Permits(const std::vector<Name>& permitted, const std::vector<Name>& excluded,
             const Name& name) {
  if (name.kind != GEN_IPADD && !IsWellFormed(DomainOf(name))) return false;
  const auto same_kind = [&name](const Name& subtree) { return subtree.kind == name.kind; };
  const auto contains = [&](const Name& subtree) {
    return same_kind(subtree) && IsWithin(name, subtree.value);
  };
  // The wildcard "*.b.c" is rejected if "a.b.c" is excluded, because it covers that name.
  const auto overlaps = [&](const Name& subtree) {
    return contains(subtree) ||
           (same_kind(subtree) && name.kind == GEN_DNS && name.value.starts_with("*.") &&
            AfterFirstLabel(name.value) == AfterFirstLabel(subtree.value));
  };
  // The name must not be excluded. If any permitted subtree is of its kind, it must be in one.
  return std::ranges::none_of(excluded, overlaps) &&
         (std::ranges::none_of(permitted, same_kind) || std::ranges::any_of(permitted, contains));
}

}  // namespace

bool IsAddress(const std::string& host) { return !AddressBytes(host).empty(); }

std::vector<std::string> HostsOf(const X509& certificate) {
  std::vector<std::string> hosts;
  for (const auto& [kind, value] : NamesOf(certificate)) {
    if (kind == GEN_DNS) hosts.push_back(value);
    if (kind != GEN_IPADD || (value.size() != 4 && value.size() != 16)) continue;
    char text[INET6_ADDRSTRLEN] = {};
    inet_ntop(value.size() == 4 ? AF_INET : AF_INET6, value.data(), text, sizeof text);
    hosts.emplace_back(text);
  }
  return hosts;
}

bool IsValidFor(const X509& certificate, const std::string& host) {
  const std::string address = AddressBytes(host);
  const std::string whole = absl::AsciiStrToLower(host);
  const std::string_view domain(whole.data(), whole.size() - (whole.ends_with('.') ? 1 : 0));
  return std::ranges::any_of(NamesOf(certificate), [&](const Name& name) {
    if (!address.empty()) {
      return name.kind == GEN_IPADD && Unmapped(name.value) == Unmapped(address);
    }
    if (name.kind != GEN_DNS || domain.empty()) return false;
    if (name.value == domain || name.value == whole) return true;
    return name.value.starts_with("*.") && IsWellFormed(domain) &&
           AfterFirstLabel(name.value) == AfterFirstLabel(domain);
  });
}

bool PermitsNamesOf(const X509& authority, const X509& certificate) {
  int critical = 0;  // OpenSSL sets this to -1 if the extension is missing.
  const std::unique_ptr<NAME_CONSTRAINTS, decltype(&NAME_CONSTRAINTS_free)> constraints(
      static_cast<NAME_CONSTRAINTS*>(
          X509_get_ext_d2i(&authority, NID_name_constraints, &critical, nullptr)),
      NAME_CONSTRAINTS_free);
  if (constraints == nullptr) return critical == -1;
  bool all_constraints_usable = true;
  const auto read = [&](const STACK_OF(GENERAL_SUBTREE) * subtrees) {
    std::vector<Name> names;
    for (int i = 0; i < sk_GENERAL_SUBTREE_num(subtrees); ++i) {
      const std::optional<Name> name = NameOf(*sk_GENERAL_SUBTREE_value(subtrees, i)->base);
      if (name) names.push_back(*name);
      // Fail the check if a constraint is malformed, because it would silently exclude nothing.
      if (name && IsMalformedConstraint(*name)) all_constraints_usable = false;
      // An unsupported kind of constraint can be ignored only if the extension isn't critical.
      if (!name && critical == 1) all_constraints_usable = false;
    }
    return names;
  };
  const std::vector<Name> permitted = read(constraints->permittedSubtrees);
  const std::vector<Name> excluded = read(constraints->excludedSubtrees);
  return all_constraints_usable && std::ranges::all_of(NamesOf(certificate), [&](const Name& name) {
           return Permits(permitted, excluded, name);
         });
}

}  // namespace kv::tls
