# kho-crash-states: what each power cut in the stories of a store could leave, recovered.
file(GLOB KHO_CRASH CONFIGURE_DEPENDS *.c)
add_executable(kho-crash-states ${KHO_CRASH})
target_link_libraries(kho-crash-states PRIVATE kho_flags kho_test_lib kho_node_core
  PkgConfig::XXHASH)

# As many as a minute takes with sanitizers on; each story reaches that number or fails.
add_test(NAME crash.states COMMAND kho-crash-states --states 300)
# The same on a disk that lies: each story must find violations.
add_test(NAME crash.lies COMMAND kho-crash-states --lies --states 100)
set_tests_properties(crash.states crash.lies PROPERTIES LABELS crash TIMEOUT 600 COST 50)
