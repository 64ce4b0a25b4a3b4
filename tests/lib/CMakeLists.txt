# What several kinds of test share: a disk in memory under a store.
kho_sources(KHO_TEST_LIB node client)
add_library(kho_test_lib STATIC ${KHO_TEST_LIB})
target_link_libraries(kho_test_lib PRIVATE kho_flags PUBLIC kho_node_core)
