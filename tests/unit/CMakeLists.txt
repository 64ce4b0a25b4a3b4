# Each *_test.c is a cmocka program of its own, linked with both cores.
file(GLOB_RECURSE KHO_UNIT_TESTS RELATIVE ${CMAKE_CURRENT_SOURCE_DIR} CONFIGURE_DEPENDS *_test.c)
foreach(source ${KHO_UNIT_TESTS})
  get_filename_component(name ${source} NAME_WE)
  add_executable(unit_${name} ${source})
  target_link_libraries(unit_${name} PRIVATE kho_flags kho_test_lib kho_node_core kho_admin_core
    PkgConfig::JANSSON PkgConfig::CMOCKA m)
  # The benchmarks and the simulator define some of the same names, so no test may link both.
  if(source MATCHES "^bench/")
    target_link_libraries(unit_${name} PRIVATE $<TARGET_NAME_IF_EXISTS:kho_bench_lib>)
  endif()
  # A test of the upper layers may define stand-ins for the functions below, which take precedence.
  if(source MATCHES "^client/tools/(object|ops|http|agent|s3)/")
    target_link_libraries(unit_${name} PRIVATE kho_${CMAKE_MATCH_1})
    target_link_options(unit_${name} PRIVATE LINKER:--allow-multiple-definition)
  endif()
  target_compile_options(unit_${name} PRIVATE ${KHO_TEST_CODE})
  kho_cpu_limited_test(unit.${name} unit 120 unit_${name})
endforeach()

# These spend much of their time in their own loops, so optimising them pays.
if(NOT KHO_COVERAGE)
  foreach(name block_cache entry_sort index placement_many placement_servers)
    target_compile_options(unit_${name}_test PRIVATE -O2)
  endforeach()
endif()

# These test parts of a driver. The linker takes from an archive only the objects that a test uses.
add_library(kho_test_driver STATIC $<TARGET_OBJECTS:kho_driver> $<TARGET_OBJECTS:kho_admin_api>)
target_link_libraries(kho_test_driver PUBLIC kho_admin_core kho_security PkgConfig::UV
  PkgConfig::JANSSON Threads::Threads)
foreach(name certs net resolver shared_loop etcd_json named_options map_view preview_memory relay_channel)
  target_link_libraries(unit_${name}_test PRIVATE kho_test_driver)
endforeach()
foreach(name io_engine disk datadir capacity tls_handshake wait_policy)
  target_link_libraries(unit_${name}_test PRIVATE kho_node_driver)
endforeach()
target_link_libraries(unit_resources_test PRIVATE kho_program)

# The node's I/O engines are tested on the real kernel. The test can hold up their syncs, and dictate a wait.
target_link_options(unit_io_engine_test PRIVATE LINKER:--wrap=fsync LINKER:--wrap=pwritev2
  LINKER:--wrap=pthread_create LINKER:--wrap=wait_policy_plan)

# The backup job's core is compiled again with its deliberate bugs. Simulating years needs optimisation.
kho_sources(backup_core ${PROJECT_SOURCE_DIR}/client/tools/agent/backup/core)
add_library(kho_test_backup_sim OBJECT client/tools/agent/backup/job_sim.c ${backup_core})
target_compile_options(kho_test_backup_sim PRIVATE -O2
  PUBLIC -include ${PROJECT_SOURCE_DIR}/tests/mutation/backup_bugs.h)
target_link_libraries(kho_test_backup_sim PRIVATE kho_flags)
target_link_libraries(unit_backup_core_test PRIVATE kho_test_backup_sim)

# The simulator's seed runner is tested with fake runs.
target_link_libraries(unit_hunt_test PRIVATE kho_sim_hunt)

# The public API is tested as the archive that services link. api_test also makes the admin's calls.
foreach(name completion_queue queue_backpressure queue_caller queue_fallback)
  target_link_libraries(unit_${name}_test PRIVATE kho_static PkgConfig::UV Threads::Threads)
endforeach()
target_link_libraries(unit_api_test PRIVATE kho_admin PkgConfig::UV Threads::Threads)
set_property(TEST unit.api_test unit.completion_queue_test unit.queue_backpressure_test
  unit.queue_caller_test unit.io_engine_test unit.lanes_test unit.resolver_test unit.shared_loop_test
  unit.tls_handshake_test
  APPEND PROPERTY LABELS threads)
# These tests have deadlines on the real clock, so the quick tier leaves them out.
set_property(TEST unit.api_test unit.completion_queue_test unit.queue_backpressure_test
  unit.queue_caller_test unit.net_test APPEND PROPERTY LABELS realtime)

# The queue's tests run again with a host relay.
foreach(name completion_queue queue_backpressure)
  kho_cpu_limited_test(unit.${name}_relayed_test unit 120 unit_${name}_test)
endforeach()
foreach(name completion_queue_relayed queue_backpressure_relayed queue_fallback)
  set_property(TEST unit.${name}_test APPEND PROPERTY LABELS threads realtime)
  set_property(TEST unit.${name}_test APPEND PROPERTY ENVIRONMENT KHO_TEST_RELAY=$<TARGET_FILE:kho-relay>)
endforeach()

# This test also covers the node table that the CLI prints.
target_link_libraries(unit_status_test PRIVATE kho_commands)
target_link_libraries(unit_record_line_test PRIVATE kho_commands)
# The policy file belongs to the CLI, because it is read with inih.
target_link_libraries(unit_policy_file_test PRIVATE kho_commands)

# The audit archive.
target_link_libraries(unit_archive_test PRIVATE kho_test_archive)
target_link_libraries(unit_search_test PRIVATE kho_test_archive)
# This test gives the mapped files a bad sector.
target_link_options(unit_search_test PRIVATE LINKER:--wrap=mmap)

# These tests make the N-th allocation fail.
target_link_options(unit_startup_memory_test PRIVATE LINKER:--wrap=env_allocate)
target_link_options(unit_placement_memory_test PRIVATE LINKER:--wrap=malloc LINKER:--wrap=calloc)
target_link_options(unit_preview_memory_test PRIVATE LINKER:--wrap=malloc LINKER:--wrap=calloc)

target_compile_definitions(unit_wire_vectors_test PRIVATE
  KHO_WIRE_VECTORS="${CMAKE_CURRENT_SOURCE_DIR}/include/internal/proto/wire_vectors.txt")

# This test sets a limit on threads.
target_link_options(unit_resolver_test PRIVATE LINKER:--wrap=uv_thread_create LINKER:--wrap=uv_thread_join)

# These tests have a clock of their own.
target_link_options(unit_peers_test PRIVATE LINKER:--wrap=clock_gettime)
target_link_options(unit_certs_test PRIVATE LINKER:--wrap=clock_gettime)

# This test chooses the number of CPUs.
target_link_options(unit_tls_handshake_test PRIVATE LINKER:--wrap=resources_get)

# This test counts the scans of the index.
target_link_options(unit_reader_test PRIVATE LINKER:--wrap=index_scan)

# This test writes the blocks of an earlier release.
target_link_options(unit_key_read_test PRIVATE LINKER:--wrap=block_seal)

# This test makes the allocation of the N-th response buffer fail.
target_link_options(unit_response_memory_test PRIVATE LINKER:--wrap=buffers_get)
