# The programs and libraries that the system tests use. pytest runs the tests (tests/system/run).

# A mixed workload that several tests use.
add_executable(system_load lib/load.c)
target_link_libraries(system_load PRIVATE kho_flags kho Threads::Threads)
# Puts or gets a record in every partition.
add_executable(system_partitions lib/partitions.c)
target_link_libraries(system_partitions PRIVATE kho_flags kho PkgConfig::XXHASH)
# Runs many clients at once.
add_executable(system_crowd lib/crowd.c)
target_link_libraries(system_crowd PRIVATE kho_flags kho PkgConfig::UV)
# Offers an open-loop load to `bench/jobs overload`.
add_executable(system_open_load lib/open_load.c)
target_link_libraries(system_open_load PRIVATE kho_flags kho PkgConfig::UV)
# Uses the completion queue and the blocking API while it suspends the nodes.
add_executable(system_queue lib/queue.c)
target_link_libraries(system_queue PRIVATE kho_flags kho_static Threads::Threads)
# A service with worker processes, which tests/services runs under systemd.
add_executable(system_prefork_service lib/prefork_service.c)
target_link_libraries(system_prefork_service PRIVATE kho_flags kho)
# Lets separate clients compete for one key with conditional writes.
add_executable(system_contend lib/contend.c)
target_link_libraries(system_contend PRIVATE kho_flags kho Threads::Threads)
# Looks up a new collection while its node stalls.
add_executable(system_stalled_lookup lib/stalled_lookup.c)
target_link_libraries(system_stalled_lookup PRIVATE kho_flags kho_ops)
# Fills the table of former names.
add_executable(system_fill_names lib/fill_names.c)
target_link_libraries(system_fill_names PRIVATE kho_flags kho_ops)
# Makes the file operations of a program fail. A sanitizer's own calls could block it.
add_executable(file_faults lib/file_faults.c)
target_link_libraries(file_faults PRIVATE kho_flags_plain Threads::Threads)
# Generates a large audit archive, and times `kho audit` on it.
add_executable(audit_bench privacy/audit_bench.c)
target_link_libraries(audit_bench PRIVATE kho_flags kho_test_archive kho_test_lib)
# These programs record the histories of real clients and check them with the simulator's checker.
add_library(system_history STATIC history/history_file.c)
target_link_libraries(system_history PRIVATE kho_flags PkgConfig::XXHASH)
add_executable(history_load history/history_load.c history/history_call.c)
add_executable(history_back history/history_back.c history/history_call.c)
foreach(program history_load history_back)
  target_link_libraries(${program} PRIVATE kho_flags system_history kho PkgConfig::XXHASH
    Threads::Threads)
endforeach()
add_executable(kho-history-check history/history_check.c)
target_link_libraries(kho-history-check PRIVATE kho_flags system_history kho_sim_lib)
add_executable(register_check history/register_check.c)
target_link_libraries(register_check PRIVATE kho_flags kho_sim_lib)
# The S3 gateway with deliberate bugs. Its own key_tables.c takes the place of the library's.
add_executable(kho-s3-mutated ${PROJECT_SOURCE_DIR}/client/tools/s3/main.c
  ${PROJECT_SOURCE_DIR}/client/tools/s3/listing/key_tables.c ../mutation/gateway_bugs.c)
target_compile_options(kho-s3-mutated PRIVATE "SHELL:-include tests/mutation/gateway_bugs.h")
target_link_libraries(kho-s3-mutated PRIVATE kho_flags kho_s3)
# The command line with deliberate bugs in some of its files.
add_executable(kho-mutated ${PROJECT_SOURCE_DIR}/client/tools/cli/main.c
  ${PROJECT_SOURCE_DIR}/client/tools/ops/erasure/guard.c ${PROJECT_SOURCE_DIR}/client/tools/ops/cluster/audit_pacer.c
  ${PROJECT_SOURCE_DIR}/client/tools/ops/membership/stop_check.c ${PROJECT_SOURCE_DIR}/client/tools/ops/backup/restore/restore_plan.c
  ${PROJECT_SOURCE_DIR}/client/tools/ops/repair/room.c ${PROJECT_SOURCE_DIR}/client/tools/ops/health/warnings.c
  ${PROJECT_SOURCE_DIR}/client/tools/ops/hold/hold.c ../mutation/command_bugs.c)
target_compile_options(kho-mutated PRIVATE "SHELL:-include tests/mutation/command_bugs.h")
target_link_libraries(kho-mutated PRIVATE kho_flags kho_commands)
# Tests load these into a program with LD_PRELOAD. They are built without sanitizers, whose runtime
# must be loaded first.
foreach(name bottleneck clock_shift lost_responses old_uring poor_disk shard_hang volatile_disk)
  add_library(${name} SHARED lib/preload/${name}.c)
  target_link_libraries(${name} PRIVATE kho_flags_plain)
endforeach()
target_link_libraries(lost_responses PRIVATE ${CMAKE_DL_LIBS})
foreach(name bottleneck old_uring)
  target_include_directories(${name} SYSTEM PRIVATE ${URING_INCLUDE_DIRS})
endforeach()
