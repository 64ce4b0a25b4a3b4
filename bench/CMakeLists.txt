# kho-bench stands on kho.h alone, but for 'engine', which drives the node's core and driver and
# measures what the disk does without them.
# What needs neither cluster nor disk is a library of its own, for the unit tests.
# The report's shape is that of the simulator's hunt, too.
add_library(kho_report STATIC util/report.c)
target_link_libraries(kho_report PRIVATE kho_flags PUBLIC PkgConfig::JANSSON m)

add_library(kho_bench_lib STATIC util/args.c data/citizen.c data/name_tables.c util/histogram.c util/proc_stats.c
  data/value.c load/workload.c load/load_options.c data/zipf.c data/key_choice.c data/ycsb.c data/arrivals.c rig/record_set.c engine/options.c engine/rows.c)
target_link_libraries(kho_bench_lib PRIVATE kho_flags PkgConfig::LZ4
  PUBLIC kho_report PkgConfig::JANSSON PkgConfig::XXHASH m)

add_executable(kho-bench main.c scenarios/hanoi.c cluster/local_cluster.c load/pipeline.c scenarios/phase.c load/load.c
  load/load_main.c load/load_report.c load/workers.c cluster/collections.c cluster/connection.c load/overhead.c
  scenarios/churn.c scenarios/churn_load.c cluster/extra_node.c
  engine/engine.c rig/shard_rig.c rig/memory_conn.c rig/writer.c engine/append.c engine/preload.c
  engine/stored.c engine/read.c engine/serve.c engine/compact.c rig/baseline_disk.c rig/baseline_cpu.c)
target_link_libraries(kho-bench PRIVATE kho_flags kho_bench_lib kho_static kho_node_whole
  PkgConfig::UV)
set_target_properties(kho-bench PROPERTIES INTERPROCEDURAL_OPTIMIZATION ${KHO_NODE_WHOLE})
install(TARGETS kho-bench RUNTIME DESTINATION ${CMAKE_INSTALL_BINDIR})

add_subdirectory(peers)
