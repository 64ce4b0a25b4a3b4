# kho-bench uses the library only through its exported functions and client/tools/ops. The exception is the
# 'engine' command, which drives the node's core and driver directly.

# The simulator's seed search writes its report in the same format.
add_library(kho_report STATIC util/report.c)
target_link_libraries(kho_report PRIVATE kho_flags PUBLIC PkgConfig::JANSSON m)

# The code that needs neither a cluster nor a disk is a library, for the unit tests and peers/.
kho_sources(KHO_BENCH_LIB data util)
list(FILTER KHO_BENCH_LIB EXCLUDE REGEX "/util/report\\.c$")
foreach(file driver/driver_options.c load/workload.c load/load_options.c load/timeline.c
    load/load_text.c load/write_sample.c engine/options.c engine/rows.c engine/record_set.c)
  list(APPEND KHO_BENCH_LIB ${CMAKE_CURRENT_SOURCE_DIR}/${file})
endforeach()
add_library(kho_bench_lib STATIC ${KHO_BENCH_LIB})
target_link_libraries(kho_bench_lib PRIVATE kho_flags PkgConfig::LZ4
  PUBLIC kho_program kho_report PkgConfig::JANSSON PkgConfig::XXHASH m)

kho_sources(KHO_BENCH scenarios load engine driver cluster)
list(REMOVE_ITEM KHO_BENCH ${KHO_BENCH_LIB})
add_executable(kho-bench main.c ${KHO_BENCH})
target_link_libraries(kho-bench PRIVATE kho_flags kho_bench_lib kho_ops kho_node_whole
  PkgConfig::UV)
set_target_properties(kho-bench PROPERTIES INTERPROCEDURAL_OPTIMIZATION ${KHO_WITH_LTO})
install(TARGETS kho-bench RUNTIME DESTINATION ${CMAKE_INSTALL_BINDIR})
kho_man_page(kho-bench.1.scd kho-bench)

# The load of `bench/jobs shared-client`.
add_executable(thread_load threads/main.c)
target_link_libraries(thread_load PRIVATE kho_flags kho_bench_lib kho_static Threads::Threads)

# The baseline of `bench/bindings --features`.
add_executable(features_load features/main.c)
target_link_libraries(features_load PRIVATE kho_flags kho)

add_subdirectory(peers)
add_subdirectory(sustained)
