// Loads libcurl when kvctl first calls it. Only the commands that use an object store need it, but
// with its 25 dependencies it would take a third of the startup time of every command.
//
// This file defines the functions that base/http_client.cc calls. If one is missing, kvctl still
// works, but loads libcurl at startup again.
#include <curl/curl.h>
#include <dlfcn.h>

#include <cstdarg>
#include <cstdlib>
#include <string>

#include "client/kvctl/cli/exit_codes.h"
#include "client/kvctl/cli/printing.h"

namespace {

void* CurlSymbol(const char* name) {
  static void* const library = dlopen("libcurl.so.4", RTLD_NOW);
  void* const symbol = library == nullptr ? nullptr : dlsym(library, name);
  if (symbol != nullptr) return symbol;
  const char* const why = dlerror();
  std::_Exit(kv::kvctl::Fail(kv::kvctl::kError,
                             std::string("cannot load libcurl, which object stores need: ") +
                                 (why == nullptr ? name : why)));
}

}  // namespace

#define KV_REAL(function) reinterpret_cast<decltype(&(function))>(CurlSymbol(#function))

CURLcode curl_global_init(long flags) { return KV_REAL(curl_global_init)(flags); }

curl_slist* curl_slist_append(curl_slist* list, const char* data) {
  return KV_REAL(curl_slist_append)(list, data);
}

void curl_slist_free_all(curl_slist* list) { KV_REAL(curl_slist_free_all)(list); }

CURL* curl_easy_init() { return KV_REAL(curl_easy_init)(); }

void curl_easy_cleanup(CURL* curl) { KV_REAL(curl_easy_cleanup)(curl); }

const char* curl_easy_strerror(CURLcode error) { return KV_REAL(curl_easy_strerror)(error); }

curl_header* curl_easy_nextheader(CURL* easy, unsigned origin, int request, curl_header* prev) {
  return KV_REAL(curl_easy_nextheader)(easy, origin, request, prev);
}

// libcurl's signatures have an enum before the variable arguments, which is harmless at int size.
#pragma GCC diagnostic push
#pragma GCC diagnostic ignored "-Wvarargs"

// The parentheses keep libcurl's macros of the same names from expanding.
CURLcode(curl_easy_setopt)(CURL* curl, CURLoption option, ...) {
  const auto real = KV_REAL(curl_easy_setopt);
  va_list rest;
  va_start(rest, option);
  CURLcode result = CURLE_OK;
  if (option < CURLOPTTYPE_OBJECTPOINT) {  // The number of an option encodes its type.
    const long number = va_arg(rest, long);
    result = real(curl, option, number);
  } else if (option >= CURLOPTTYPE_OFF_T && option < CURLOPTTYPE_BLOB) {
    const curl_off_t size = va_arg(rest, curl_off_t);
    result = real(curl, option, size);
  } else {
    result = real(curl, option, va_arg(rest, void*));
  }
  va_end(rest);
  return result;
}

CURLcode(curl_easy_getinfo)(CURL* curl, CURLINFO info, ...) {
  va_list rest;
  va_start(rest, info);
  void* const result = va_arg(rest, void*);
  va_end(rest);
  return KV_REAL(curl_easy_getinfo)(curl, info, result);
}

#pragma GCC diagnostic pop

CURLM* curl_multi_init() { return KV_REAL(curl_multi_init)(); }

CURLMcode curl_multi_cleanup(CURLM* multi_handle) {
  return KV_REAL(curl_multi_cleanup)(multi_handle);
}

CURLMcode curl_multi_add_handle(CURLM* multi_handle, CURL* curl_handle) {
  return KV_REAL(curl_multi_add_handle)(multi_handle, curl_handle);
}

CURLMcode curl_multi_remove_handle(CURLM* multi_handle, CURL* curl_handle) {
  return KV_REAL(curl_multi_remove_handle)(multi_handle, curl_handle);
}

CURLMcode curl_multi_perform(CURLM* multi_handle, int* running_handles) {
  return KV_REAL(curl_multi_perform)(multi_handle, running_handles);
}

CURLMcode curl_multi_poll(CURLM* multi_handle, curl_waitfd extra_fds[], unsigned extra_nfds,
                          int timeout_ms, int* ret) {
  return KV_REAL(curl_multi_poll)(multi_handle, extra_fds, extra_nfds, timeout_ms, ret);
}

CURLMsg* curl_multi_info_read(CURLM* multi_handle, int* msgs_in_queue) {
  return KV_REAL(curl_multi_info_read)(multi_handle, msgs_in_queue);
}
