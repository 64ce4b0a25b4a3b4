# kho-mutations: the simulator with a second build of both cores, which contains the deliberate bugs
# of mutations.h. It is built without sanitizers, because a faster run tries more seeds.
function(mutation_library name core)
  get_target_property(files ${core} SOURCES)
  add_library(${name} STATIC ${files} ${ARGN})
  target_compile_options(${name} PUBLIC "SHELL:-include tests/mutation/mutations.h")
  target_compile_options(${name} PRIVATE -O2)
  target_link_libraries(${name} PRIVATE kho_flags_plain PUBLIC PkgConfig::LZ4 PkgConfig::XXHASH)
endfunction()

mutation_library(kho_mutation_node kho_node_core node_bugs.c)
target_link_libraries(kho_mutation_node PUBLIC PkgConfig::ZSTD)
mutation_library(kho_mutation_client kho_client_core client_bugs.c)
mutation_library(kho_mutation_admin kho_admin_core)
target_link_libraries(kho_mutation_admin PUBLIC kho_mutation_client)
mutation_library(kho_mutation_sim kho_sim_lib)
target_link_libraries(kho_mutation_sim PUBLIC kho_mutation_node kho_mutation_admin kho_test_medium)

add_executable(kho-mutations main.c hunt.c)
target_compile_options(kho-mutations PRIVATE -O2)
target_link_libraries(kho-mutations PRIVATE kho_flags_plain kho_mutation_sim)
target_compile_definitions(kho-mutations PRIVATE KHO_MUTATED_SCENARIOS="${CMAKE_CURRENT_BINARY_DIR}")

# The programs that scenarios.h names, linked with the mutated cores.
set_property(DIRECTORY APPEND PROPERTY CMAKE_CONFIGURE_DEPENDS scenarios.h)
file(READ scenarios.h table)
string(REGEX MATCHALL "[a-z_]+_test" programs "${table}")
list(REMOVE_DUPLICATES programs)
mutation_library(kho_mutation_story kho_story)
target_compile_options(kho_mutation_story PRIVATE ${KHO_TEST_CODE})
target_link_libraries(kho_mutation_story PUBLIC kho_mutation_sim PkgConfig::CMOCKA)
foreach(name ${programs})
  # A scenario and a unit test may have the same name, which then means the scenario.
  file(GLOB source ${PROJECT_SOURCE_DIR}/tests/scenario/*/${name}.c)
  if(NOT source)
    file(GLOB_RECURSE source ${PROJECT_SOURCE_DIR}/tests/unit/${name}.c)
  endif()
  add_executable(mutated_${name} ${source} select.c)
  target_compile_options(mutated_${name} PRIVATE ${KHO_TEST_CODE})
  target_link_libraries(mutated_${name} PRIVATE kho_flags_plain kho_mutation_story)
  set_target_properties(mutated_${name} PROPERTIES RUNTIME_OUTPUT_DIRECTORY ${CMAKE_CURRENT_BINARY_DIR})
  add_dependencies(kho-mutations mutated_${name})
  # The control: the program must pass while no mutation is enabled.
  kho_cpu_limited_test(mutation.control.${name} mutation 120 mutated_${name})
endforeach()
foreach(name cached_store cold_store compression_leak encrypted_store erased_store zeros_store)
  target_sources(mutated_${name}_test PRIVATE ${PROJECT_SOURCE_DIR}/tests/lib/node/store_rig.c
    ${PROJECT_SOURCE_DIR}/tests/lib/node/memory_disk.c)
endforeach()
target_sources(mutated_audit_log_test PRIVATE ${PROJECT_SOURCE_DIR}/tests/lib/node/memory_disk.c)

# Every mutation must be detected (its known seed is tried first), and unmutated runs must pass.
kho_cpu_limited_test(mutation.found mutation 900 kho-mutations --known --jobs 2)
# The libraries that ship must contain no mutation.
add_test(NAME mutation.absent COMMAND ${CMAKE_CURRENT_SOURCE_DIR}/absent
  $<TARGET_FILE:kho_node_core> $<TARGET_FILE:kho_client_core> $<TARGET_FILE:kho_admin_core>
  --there $<TARGET_FILE:kho_mutation_node> $<TARGET_FILE:kho_mutation_client> $<TARGET_FILE:kho_mutation_admin>)
# A single mutation of each core, with more runs that must pass without it.
foreach(name commit_not_synced read_quorum_one)
  kho_cpu_limited_test(mutation.${name} mutation 900 kho-mutations --known --bug ${name} --control 2)
endforeach()
set_tests_properties(mutation.absent PROPERTIES LABELS mutation)

# Builds the unit test of a driver again, with the bugs of driver_bugs.h in the file `source`. Each
# further argument is MUTATION:CASE, and that case of the test must fail with that mutation.
function(driver_mutations name source)
  set(program mutated_${name}_test)
  file(GLOB_RECURSE test ${PROJECT_SOURCE_DIR}/tests/unit/${name}_test.c)
  add_executable(${program} ${test} ${PROJECT_SOURCE_DIR}/${source})
  target_compile_options(${program} PRIVATE ${KHO_TEST_CODE} "SHELL:-include tests/mutation/driver_bugs.h")
  get_target_property(libraries unit_${name}_test LINK_LIBRARIES)
  target_link_libraries(${program} PRIVATE ${libraries})
  set_target_properties(${program} PROPERTIES RUNTIME_OUTPUT_DIRECTORY ${CMAKE_CURRENT_BINARY_DIR})
  kho_cpu_limited_test(mutation.control.${name}_test mutation 120 ${program})

  foreach(pair ${ARGN})
    string(REPLACE ":" ";" pair ${pair})
    list(GET pair 0 bug)
    list(GET pair 1 case)
    kho_cpu_limited_test(mutation.${bug} mutation 120 ${program})
    set_tests_properties(mutation.${bug} PROPERTIES ENVIRONMENT KHO_MUTATION=${bug}
      PASS_REGULAR_EXPRESSION "FAILED  . ${case}\n")
  endforeach()
endfunction()

driver_mutations(tls_handshake node/io/tls_handshake.c one_handshake_thread:test_threads
  handshakes_beyond_quota:test_threads restart_not_behind:test_behind_after_start
  backlog_not_behind:test_behind_with_backlog behind_for_ever:test_behind_with_backlog)
target_link_options(mutated_tls_handshake_test PRIVATE LINKER:--wrap=resources_get)
driver_mutations(datadir node/io/datadir.c file_not_locked:test_start_awaits_open_files
  lock_not_awaited:test_start_awaits_open_files any_file_system:test_btrfs_is_refused)
target_sources(mutated_datadir_test PRIVATE ${PROJECT_SOURCE_DIR}/node/io/file_lock.c)
driver_mutations(net client/lib/io/net.c slow_lookup_awaited:hanging_lookup
  connected_host_waits:hanging_lookup idle_host_hurries:hanging_lookup)
driver_mutations(wait_policy node/io/engine/wait_policy.c short_yield_counts:test_own_cpu
  one_stall_is_contention:test_own_cpu contended_for_ever:test_contention_ends
  idle_stay_active:test_crowd_leaves lone_client_not_polled:test_few_clients disk_coalesced:test_disk)
driver_mutations(queue_backpressure client/lib/api/queue.c
  write_passes_its_key:removals_follow_the_puts_of_their_keys waiting_keys_forgotten:only_the_same_keys_wait
  blocked_delete_holds_line:deletes_pass_a_blocked_delete map_waits_behind_puts:map_and_receipts_pass_puts)
target_sources(mutated_queue_backpressure_test PRIVATE ${PROJECT_SOURCE_DIR}/client/lib/api/queue_order.c)
# The archive that services link hides the symbols that those two files need.
set_property(TARGET mutated_queue_backpressure_test PROPERTY LINK_LIBRARIES kho_flags kho_test_driver PkgConfig::CMOCKA)
