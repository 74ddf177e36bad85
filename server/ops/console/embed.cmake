# Writes the C++ file OUT, which defines ConsoleFiles() (console.h) with the contents of FILES.
file(WRITE ${OUT} "#include \"server/ops/console/console.h\"\n"
                  "std::vector<kv::api::ConsoleFile> kv::api::ConsoleFiles() { return {\n")
foreach(path ${FILES})
  cmake_path(GET path FILENAME name)
  file(SIZE ${path} size)
  file(READ ${path} hex HEX)
  string(REGEX REPLACE "(..)" "\\\\x\\1" bytes "${hex}")
  file(APPEND ${OUT} "{\"${name}\", {\"${bytes}\", ${size}}},\n")
endforeach()
file(APPEND ${OUT} "}; }\n")
