foreach(folder admin auth backup base client cluster config http kube kv limits monitor node peers process raft
               replica rpc runtime services storage watch)
  add_subdirectory(${folder})
endforeach()
