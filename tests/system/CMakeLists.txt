# Each *_test.py runs one story with the real programs of build/bin on loopback. It has its own
# directory on a real disk (under KHO_TEST_DIR, or /var/tmp) and, if permitted, its own network
# namespace. The tests mostly wait for the disk and for timeouts, so two or three run at a time.
find_package(Python3 COMPONENTS Interpreter)
if(NOT Python3_FOUND)
  message(WARNING "no python3: the system tests are skipped")
  return()
endif()
# A mixed workload that several tests use.
add_executable(system_load lib/load.c)
target_link_libraries(system_load PRIVATE kho_flags kho Threads::Threads)
# Puts or gets a record in every partition.
add_executable(system_partitions lib/partitions.c)
target_link_libraries(system_partitions PRIVATE kho_flags kho PkgConfig::XXHASH)
# Runs many clients at once.
add_executable(system_crowd lib/crowd.c)
target_link_libraries(system_crowd PRIVATE kho_flags kho PkgConfig::UV)
# Uses the completion queue and the blocking API while it suspends the nodes.
add_executable(system_queue lib/queue.c)
target_link_libraries(system_queue PRIVATE kho_flags kho Threads::Threads)
# Lets separate clients compete for one key with conditional writes.
add_executable(system_contend lib/contend.c)
target_link_libraries(system_contend PRIVATE kho_flags kho Threads::Threads)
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
# Shifts a process's wall clock through LD_PRELOAD. It is built without sanitizers, because their
# runtime must be loaded first.
add_library(clock_shift SHARED lib/clock_shift.c)
target_compile_options(clock_shift PRIVATE -Wall -Wextra -Werror)
target_compile_definitions(clock_shift PRIVATE _GNU_SOURCE)
# Makes a shard spin or sleep, in the same way.
add_library(shard_hang SHARED lib/shard_hang.c)
target_compile_options(shard_hang PRIVATE -Wall -Wextra -Werror)
target_compile_definitions(shard_hang PRIVATE _GNU_SOURCE)
set(KHO_SYSTEM_SECONDS 400) # the harness fails a test shortly before this timeout
file(GLOB_RECURSE KHO_SYSTEM_TESTS RELATIVE ${CMAKE_CURRENT_SOURCE_DIR} CONFIGURE_DEPENDS *_test.py)
foreach(script ${KHO_SYSTEM_TESTS})
  get_filename_component(name ${script} NAME_WE)
  add_test(NAME system.${name} COMMAND ${Python3_EXECUTABLE} -B
    ${CMAKE_CURRENT_SOURCE_DIR}/${script} ${CMAKE_RUNTIME_OUTPUT_DIRECTORY})
  # Exit code 77 means that a required program or permission is missing.
  set_tests_properties(system.${name} PROPERTIES LABELS system SKIP_RETURN_CODE 77
    TIMEOUT ${KHO_SYSTEM_SECONDS}
    ENVIRONMENT "KHO_TEST_SECONDS=${KHO_SYSTEM_SECONDS};PYTHONPATH=${CMAKE_CURRENT_SOURCE_DIR}/lib")
endforeach()
# tests/run runs these only with the release build. They take longest, and the other tests and the
# simulator cover the same code under sanitizers. memory_test checks a limit that sanitizers exceed.
foreach(name network_partition engine large membership pause replace repair_daemon page states
    zones bench_safety contention rollout recovery erasure mirror_erasure frozen_audit)
  set_tests_properties(system.${name}_test PROPERTIES LABELS "system;long")
endforeach()
set_tests_properties(system.memory_test PROPERTIES LABELS "system;long")
set_tests_properties(system.ycsb_test PROPERTIES LABELS "system;long")
if(KHO_SANITIZE OR KHO_FUZZ) # A JVM cannot load a library that has sanitizers.
  set_tests_properties(system.ycsb_test PROPERTIES DISABLED TRUE)
endif()
# The default test run includes these short tests. tests/run --full runs all of them.
foreach(name address cas cli crash damage import lifecycle load local options relay wiped wire_vectors
    zeroed status config monitor)
  set_tests_properties(system.${name}_test PROPERTIES LABELS "system;basic")
endforeach()
# tests/run repeats these under TSan.
set_tests_properties(system.threads_test system.shards_test system.queue_test
  PROPERTIES LABELS "system;threads")
# Start the longest tests first, so that none runs alone at the end. A fresh build has no timings.
set_tests_properties(system.replace_test system.bench_test system.etcd_test PROPERTIES COST 90)
set_tests_properties(system.membership_test system.repair_daemon_test system.zones_test
  system.states_test PROPERTIES COST 50)
