#include "base/x509/certificates.h"

#include <fcntl.h>
#include <openssl/err.h>
#include <openssl/pem.h>
#include <openssl/ssl.h>
#include <openssl/x509v3.h>
#include <sys/stat.h>

#include <algorithm>
#include <cerrno>
#include <cstring>
#include <ctime>

#include "base/descriptor.h"
#include "base/status.h"
#include "base/user_name.h"

namespace kv::tls {
namespace {

constexpr off_t kFileBytesMax = 16 << 20;

Owned<BIO> Reader(const File& file) {
  return Owned<BIO>(BIO_new_mem_buf(file.content.data(), static_cast<int>(file.content.size())));
}

// Without this callback, OpenSSL would ask for a password at the terminal.
int NoPassword(char*, int, int, void*) { return -1; }

absl::Status Invalid(const File& file, std::string_view expected) {
  return InvalidArgument("{} is not {} in PEM format ({})", file.path, expected, TakeError());
}

template <typename Object>
absl::StatusOr<std::vector<Owned<Object>>> ParseAll(const File& file,
                                                    Object* (*read)(BIO*, Object**,
                                                                    pem_password_cb*, void*),
                                                    std::string_view expected) {
  ERR_clear_error();
  const Owned<BIO> reader = Reader(file);
  std::vector<Owned<Object>> objects;
  while (Object* object = read(reader.get(), nullptr, NoPassword, nullptr)) {
    objects.emplace_back(object);
  }
  // OpenSSL reports the end of the file as "no start line". Any other error means a bad object.
  const bool at_end = ERR_GET_REASON(ERR_peek_last_error()) == PEM_R_NO_START_LINE;
  if (objects.empty() || !at_end) return Invalid(file, expected);
  ERR_clear_error();
  return objects;
}

}  // namespace

void Free::operator()(BIO* object) const { BIO_free(object); }
void Free::operator()(EVP_PKEY* object) const { EVP_PKEY_free(object); }
void Free::operator()(SSL* object) const { SSL_free(object); }
void Free::operator()(SSL_CTX* object) const { SSL_CTX_free(object); }
void Free::operator()(X509* object) const { X509_free(object); }
void Free::operator()(X509_CRL* object) const { X509_CRL_free(object); }
void Free::operator()(X509_STORE* object) const { X509_STORE_free(object); }

Owned<X509> Share(X509& certificate) {
  X509_up_ref(&certificate);
  return Owned<X509>(&certificate);
}

std::string TakeError() {
  const char* reason = ERR_reason_error_string(ERR_peek_error());
  ERR_clear_error();
  return reason == nullptr ? "unknown error" : reason;
}

absl::StatusOr<File> ReadKeyFile(const std::string& path) {
  if (path.empty()) return File();
  const auto fail = [&path](std::string_view why) {
    return InvalidArgument("cannot read {}: {}", path, why);
  };
  // Without O_NONBLOCK, opening a named pipe waits for its writer.
  const Descriptor in(open(path.c_str(), O_RDONLY | O_CLOEXEC | O_NONBLOCK | O_NOCTTY));
  if (in.get() < 0 && errno == EACCES) {
    return fail(
        fmt::format("permission denied; user {} needs read access to the file and execute access "
                    "to its parent directories",
                    UserName(geteuid())));
  }
  struct stat about{};
  if (in.get() < 0 || fstat(in.get(), &about) != 0) return fail(std::strerror(errno));
  if (!S_ISREG(about.st_mode)) return fail("it is not a regular file");
  if (about.st_size > kFileBytesMax) {
    return fail(fmt::format("file is larger than {} bytes", kFileBytesMax));
  }
  File file{.path = path, .content = std::string(static_cast<size_t>(about.st_size), '\0')};
  const ssize_t got = read(in.get(), file.content.data(), file.content.size());
  if (got < 0) return fail(std::strerror(errno));
  file.content.resize(static_cast<size_t>(got));
  return file;
}

absl::StatusOr<Chain> ParseCertificates(const File& file) {
  return ParseAll(file, PEM_read_bio_X509, "a complete list of certificates");
}

absl::StatusOr<std::vector<Owned<X509_CRL>>> ParseRevocationLists(const File& file) {
  std::vector<Owned<X509_CRL>> lists;
  lists.emplace_back(d2i_X509_CRL_bio(Reader(file).get(), nullptr));
  if (lists.back() != nullptr) return lists;  // The file was in DER format.
  // Try PEM. The error message continues with "in PEM format".
  return ParseAll(file, PEM_read_bio_X509_CRL, "a complete revocation list in DER or");
}

absl::StatusOr<Owned<EVP_PKEY>> ParsePrivateKey(const File& file) {
  Owned<EVP_PKEY> key(PEM_read_bio_PrivateKey(Reader(file).get(), nullptr, NoPassword, nullptr));
  if (key == nullptr) return Invalid(file, "a complete, unencrypted private key");
  return key;
}

absl::StatusOr<Owned<EVP_PKEY>> ParsePublicKey(const File& file) {
  const auto certificates = ParseCertificates(file);
  Owned<EVP_PKEY> key(certificates.ok()
                          ? X509_get_pubkey(certificates->front().get())
                          : PEM_read_bio_PUBKEY(Reader(file).get(), nullptr, NoPassword, nullptr));
  if (key == nullptr) return Invalid(file, "a public key");
  return key;
}

absl::StatusOr<Chain> UseCertificate(SSL_CTX& context, const File& cert, const File& key) {
  ASSIGN_OR_RETURN(Chain chain, ParseCertificates(cert));
  ASSIGN_OR_RETURN(const Owned<EVP_PKEY> private_key, ParsePrivateKey(key));
  if (X509_check_private_key(chain.front().get(), private_key.get()) != 1) {
    ERR_clear_error();
    return InvalidArgument("the private key in {} does not match the first certificate in {}",
                           key.path, cert.path);
  }
  bool used =
      SSL_CTX_use_cert_and_key(&context, chain.front().get(), private_key.get(), nullptr, 1) == 1;
  for (const Owned<X509>& each : chain) {
    if (each != chain.front()) {
      used &= SSL_CTX_ctrl(&context, SSL_CTRL_CHAIN_CERT, 1, each.get()) == 1;
    }
  }
  if (used) return chain;
  const int code = ERR_GET_REASON(ERR_peek_error());
  const bool weak = code == SSL_R_EE_KEY_TOO_SMALL || code == SSL_R_CA_KEY_TOO_SMALL ||
                    code == SSL_R_CA_MD_TOO_WEAK;
  return InvalidArgument("cannot use the certificate in {}: {}{}", cert.path, TakeError(),
                         weak ? "; RSA keys need 2048 bits, and signatures need SHA-256" : "");
}

std::string CommonName(const X509& certificate) {
  const X509_NAME* subject = X509_get_subject_name(&certificate);
  std::string name;  // If there are several common names, the last one counts, as in etcd.
  for (int at = X509_NAME_get_index_by_NID(subject, NID_commonName, -1); at >= 0;
       at = X509_NAME_get_index_by_NID(subject, NID_commonName, at)) {
    unsigned char* text = nullptr;
    const int size =
        ASN1_STRING_to_UTF8(&text, X509_NAME_ENTRY_get_data(X509_NAME_get_entry(subject, at)));
    if (size < 0) return {};
    name.assign(text, text + size);
    OPENSSL_free(text);
  }
  return name;
}

absl::Time TimeOf(const ASN1_TIME* time) {
  std::tm parts{};
  if (time == nullptr || ASN1_TIME_to_tm(time, &parts) != 1) return absl::InfiniteFuture();
  return absl::FromTimeT(timegm(&parts));
}

absl::Time ExpiryOf(const Chain& chain) {
  absl::Time first = absl::InfiniteFuture();
  for (const Owned<X509>& each : chain) {
    first = std::min(first, TimeOf(X509_get0_notAfter(each.get())));
  }
  return first;
}

}  // namespace kv::tls
