// Figures that all loads report: the resource usage of processes, and latency percentiles.
#pragma once

#include <ctime>
#include <fstream>
#include <nlohmann/json.hpp>
#include <string>

#include "tests/bench/histogram.h"

namespace kv::bench {

using Json = nlohmann::ordered_json;

struct Usage {
  double cpu_seconds = 0;
  uint64_t rss_bytes = 0;
};

inline Usage UsageOf(int pid) {
  Usage usage;
  // Not /proc/PID/stat, which counts in steps of 10 ms.
  clockid_t clock = 0;
  timespec used{};
  if (clock_getcpuclockid(pid, &clock) != 0 || clock_gettime(clock, &used) != 0) return usage;
  usage.cpu_seconds = static_cast<double>(used.tv_sec) + static_cast<double>(used.tv_nsec) / 1e9;
  std::ifstream status("/proc/" + std::to_string(pid) + "/status");
  for (std::string line; std::getline(status, line);) {
    if (line.starts_with("VmRSS:")) usage.rss_bytes = std::stoull(line.substr(6)) * 1024;
  }
  return usage;
}

inline Json Milliseconds(const Histogram& latency) {
  const auto ms = [](double nanoseconds) { return nanoseconds / 1e6; };
  Json out;
  out["mean"] = ms(latency.mean());
  for (const auto& [name, share] :
       {std::pair{"p50", 0.5}, {"p90", 0.9}, {"p99", 0.99}, {"p999", 0.999}}) {
    out[name] = ms(static_cast<double>(latency.Percentile(share)));
  }
  out["max"] = ms(static_cast<double>(latency.max()));
  return out;
}

}  // namespace kv::bench
