foreach(folder base storage raft net replica kv api member ops app client)
  add_subdirectory(${folder})
endforeach()
