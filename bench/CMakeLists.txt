# kho-bench stands on kho.h alone, but for 'engine', which drives the node's core and driver and
# measures what the disk does without them.
# What needs neither cluster nor disk is a library of its own, for the unit tests.
# The report's shape is that of the simulator's hunt, too.
add_library(kho_report STATIC report.c)
target_link_libraries(kho_report PRIVATE kho_flags PUBLIC PkgConfig::JANSSON m)

add_library(kho_bench_lib STATIC args.c citizen.c tables.c histogram.c process.c
  value.c workload.c load_options.c zipf.c pick.c mix.c schedule.c herd.c engine_options.c engine_rows.c)
target_include_directories(kho_bench_lib PRIVATE ${PROJECT_SOURCE_DIR})
target_link_libraries(kho_bench_lib PRIVATE kho_flags PkgConfig::LZ4
  PUBLIC kho_report PkgConfig::JANSSON PkgConfig::XXHASH m)

add_executable(kho-bench main.c hanoi.c local.c pipeline.c phase.c load.c
  load_main.c load_report.c clients.c collections.c session.c dry.c
  churn.c churn_load.c churn_node.c
  engine.c engine_node.c engine_conn.c engine_intake.c engine_append.c engine_fill.c
  engine_stored.c engine_read.c engine_serve.c engine_compact.c floor.c floor_pack.c)
target_link_libraries(kho-bench PRIVATE kho_flags kho_bench_lib kho_static kho_node_whole
  PkgConfig::UV)
set_target_properties(kho-bench PROPERTIES INTERPROCEDURAL_OPTIMIZATION ${KHO_NODE_WHOLE})
install(TARGETS kho-bench RUNTIME DESTINATION ${CMAKE_INSTALL_BINDIR})

add_subdirectory(peers)
