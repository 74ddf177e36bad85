add_subdirectory(cpp)
add_subdirectory(kvctl)

add_executable(greet EXCLUDE_FROM_ALL examples/greet.cc)
kv_fast_build(greet ON)
target_link_libraries(greet PRIVATE kv_flags kv_native_kv_grpc)

add_custom_target(recipes)
foreach(recipe config counter discovery election lock)
  add_executable(recipe_${recipe} EXCLUDE_FROM_ALL examples/recipes/cpp/${recipe}.cc)
  kv_fast_build(recipe_${recipe} ON)
  target_link_libraries(recipe_${recipe} PRIVATE kv_flags kv_client)
  add_dependencies(recipes recipe_${recipe})
endforeach()
