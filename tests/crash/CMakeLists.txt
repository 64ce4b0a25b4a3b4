# kho-crash-states recovers every disk state that a power cut could leave during a store's workloads.
file(GLOB KHO_CRASH CONFIGURE_DEPENDS *.c)
add_executable(kho-crash-states ${KHO_CRASH})
target_link_libraries(kho-crash-states PRIVATE kho_flags kho_test_lib kho_node_core
  PkgConfig::XXHASH)

# This many states take about a minute with sanitizers. A story that does not reach them fails.
add_test(NAME crash.states COMMAND kho-crash-states --states 300)
# On a disk that ignores some syncs, every story must find violations.
add_test(NAME crash.lies COMMAND kho-crash-states --lies --states 100)
set_tests_properties(crash.states crash.lies PROPERTIES LABELS crash TIMEOUT 600 COST 50)
