# Each *_test.c is a cmocka program of its own, linked with both cores.
file(GLOB_RECURSE KHO_UNIT_TESTS RELATIVE ${CMAKE_CURRENT_SOURCE_DIR} CONFIGURE_DEPENDS *_test.c)
foreach(source ${KHO_UNIT_TESTS})
  get_filename_component(name ${source} NAME_WE)
  add_executable(unit_${name} ${source})
  target_link_libraries(unit_${name} PRIVATE kho_flags kho_test_lib kho_node_core kho_client_core
    PkgConfig::JANSSON PkgConfig::CMOCKA m)
  # The benchmarks and the simulator define some of the same names, so no test may link both.
  if(source MATCHES "^bench/")
    target_link_libraries(unit_${name} PRIVATE $<TARGET_NAME_IF_EXISTS:kho_bench_lib>)
  endif()
  # A test of the upper layers may define stand-ins for the functions below, which take precedence.
  if(source MATCHES "^client/(ops|http|agent|cli)/")
    target_link_libraries(unit_${name} PRIVATE kho_agent)
    target_link_options(unit_${name} PRIVATE LINKER:--allow-multiple-definition)
  endif()
  target_compile_options(unit_${name} PRIVATE ${KHO_TEST_CODE})
  kho_cpu_limited_test(unit.${name} unit 120 unit_${name})
endforeach()

# The client's driver runs on a real loop.
target_sources(unit_net_test PRIVATE ${PROJECT_SOURCE_DIR}/client/lib/io/net.c
  ${PROJECT_SOURCE_DIR}/client/lib/io/os.c ${PROJECT_SOURCE_DIR}/client/lib/io/certs.c
  ${PROJECT_SOURCE_DIR}/client/lib/api/options.c)
target_link_libraries(unit_net_test PRIVATE PkgConfig::UV Threads::Threads)

# The node's I/O engines are tested on the real kernel. The test can hold up their syncs.
target_link_libraries(unit_io_engine_test PRIVATE kho_node_driver)
target_link_options(unit_io_engine_test PRIVATE LINKER:--wrap=fsync LINKER:--wrap=pwritev2
  LINKER:--wrap=pthread_create)

# The code that executes the core's file ops runs on a fake I/O engine.
target_sources(unit_disk_test PRIVATE ${PROJECT_SOURCE_DIR}/node/io/disk.c)

# The node's checks of memory and disk limits.
target_sources(unit_capacity_test PRIVATE ${PROJECT_SOURCE_DIR}/node/daemon/capacity.c)

# The simulator's seed runner is tested with fake runs.
target_link_libraries(unit_hunt_test PRIVATE kho_sim_hunt)

# The public API is tested as the archive that services link.
foreach(name api completion_queue queue_backpressure)
  target_link_libraries(unit_${name}_test PRIVATE kho_static PkgConfig::UV Threads::Threads)
endforeach()
set_property(TEST unit.api_test unit.completion_queue_test unit.queue_backpressure_test
  unit.io_engine_test APPEND PROPERTY LABELS threads)
# These tests have deadlines on the real clock, so the quick tier leaves them out.
set_property(TEST unit.api_test unit.completion_queue_test unit.queue_backpressure_test
  unit.net_test APPEND PROPERTY LABELS realtime)

# The options and the accessors of the map need no other part of the library.
target_sources(unit_named_options_test PRIVATE ${PROJECT_SOURCE_DIR}/client/lib/api/options.c
  ${PROJECT_SOURCE_DIR}/client/lib/io/certs.c)
target_sources(unit_map_view_test PRIVATE ${PROJECT_SOURCE_DIR}/client/lib/api/map_view.c)

# This test also covers the node table that the CLI prints.
target_link_libraries(unit_status_test PRIVATE kho_commands)

# The audit archive.
target_link_libraries(unit_archive_test PRIVATE kho_test_archive)
target_link_libraries(unit_search_test PRIVATE kho_test_archive)

# These tests make the N-th allocation fail.
target_link_options(unit_startup_memory_test PRIVATE LINKER:--wrap=env_allocate)
target_link_options(unit_placement_memory_test PRIVATE LINKER:--wrap=malloc LINKER:--wrap=calloc)
target_link_options(unit_preview_memory_test PRIVATE LINKER:--wrap=malloc LINKER:--wrap=calloc)
target_sources(unit_preview_memory_test PRIVATE ${PROJECT_SOURCE_DIR}/client/lib/api/preview.c
  ${PROJECT_SOURCE_DIR}/client/lib/api/options.c ${PROJECT_SOURCE_DIR}/client/lib/io/certs.c)

target_compile_definitions(unit_wire_vectors_test PRIVATE
  KHO_WIRE_VECTORS="${CMAKE_CURRENT_SOURCE_DIR}/include/internal/proto/wire_vectors.txt")

# This test counts the scans of the index.
target_link_options(unit_reader_test PRIVATE LINKER:--wrap=index_scan)

# This test makes the allocation of the N-th response buffer fail.
target_link_options(unit_response_memory_test PRIVATE LINKER:--wrap=buffers_get)

# The JSON messages exchanged with etcd.
target_sources(unit_etcd_json_test PRIVATE ${PROJECT_SOURCE_DIR}/client/lib/io/etcd_json.c)
target_link_libraries(unit_etcd_json_test PRIVATE PkgConfig::JANSSON)
