add_subdirectory(backup)
add_subdirectory(console)
add_subdirectory(monitor)
add_subdirectory(tracing)
