// Fuzz targets: each gives arbitrary bytes to code that reads bytes from outside the process. A
// target fails by ending the process. `./dev test fuzz` searches for such inputs.
#pragma once

#include <map>
#include <string>
#include <string_view>

namespace kv::test {

// By the name of their file in corpus/.
const std::map<std::string, void (*)(std::string_view input)>& FuzzTargets();
void EndFuzzTargets();  // Stops the member that they have started.

}  // namespace kv::test
