# Builds the recipes with an installed kvd::client.
cmake_minimum_required(VERSION 3.25)
project(recipes C CXX)
find_package(kvd REQUIRED)

foreach(recipe config counter discovery election lock)
  add_executable(${recipe} ${recipe}.cc)
  target_link_libraries(${recipe} PRIVATE kvd::client)
endforeach()
