# kho-crash-states recovers every disk state that a power cut could leave during a store's workloads.
file(GLOB KHO_CRASH CONFIGURE_DEPENDS *.c)
add_executable(kho-crash-states ${KHO_CRASH})
target_link_libraries(kho-crash-states PRIVATE kho_flags kho_test_lib kho_node_core
  PkgConfig::XXHASH)

# This many states take about a minute with sanitizers. A story that does not reach them fails.
kho_cpu_limited_test(crash.states crash 600 kho-crash-states --states 300)
# On a disk that ignores some syncs, every story must find violations.
kho_cpu_limited_test(crash.lies crash 600 kho-crash-states --lies --states 100)
set_tests_properties(crash.states crash.lies PROPERTIES COST 50)
