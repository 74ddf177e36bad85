# Links gRPC, protobuf, Abseil and RE2 into PROGRAM statically, because loading them as 45 shared libraries would
# double its startup time. Call this before linking anything else. Other targets keep the shared libraries, so that
# the distribution's security updates reach the server. packaging/libraries.py must list what is linked in here.
#
# It does nothing unless all the archives are installed, because a process must not have two copies of Abseil.
# Debian has them, and conda-forge doesn't.
function(kv_link_grpc_statically PROGRAM MODULE)
  get_target_property(folder gRPC::grpc LOCATION)
  cmake_path(GET folder PARENT_PATH folder)
  set(archives grpc++ grpc gpr upb address_sorting re2 protobuf absl_base)
  list(TRANSFORM archives REPLACE ".+" "${folder}/lib\\0.a")
  foreach(archive IN LISTS archives)
    if(NOT EXISTS ${archive})
      return()
    endif()
  endforeach()
  file(GLOB abseil ${folder}/libabsl_*.a)

  # MODULE and the modules below it bring the shared libraries onto the command line. So resolve all their symbols in
  # a group that comes first, which lets --as-needed drop those libraries.
  set(modules "")
  set(unvisited ${MODULE})
  while(unvisited)
    list(POP_FRONT unvisited module)
    get_target_property(type ${module} TYPE)
    if(type STREQUAL STATIC_LIBRARY AND NOT module IN_LIST modules)
      list(APPEND modules ${module})
      get_target_property(dependencies ${module} LINK_LIBRARIES)
      list(FILTER dependencies INCLUDE REGEX "^kv_")
      list(APPEND unvisited ${dependencies})
    endif()
  endwhile()
  list(TRANSFORM modules REPLACE ".+" "$<TARGET_FILE:\\0>")
  target_link_libraries(${PROGRAM} PRIVATE -Wl,--start-group ${modules} ${archives} ${abseil} -Wl,--end-group)
  target_link_options(${PROGRAM} PRIVATE LINKER:--as-needed)
endfunction()
