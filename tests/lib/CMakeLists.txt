# The fakes and rigs that several kinds of test share.
kho_sources(KHO_TEST_LIB node client)
add_library(kho_test_lib STATIC ${KHO_TEST_LIB} certs.c)
target_link_libraries(kho_test_lib PRIVATE kho_flags PUBLIC kho_node_core kho_security)

add_test(NAME layering COMMAND ${CMAKE_CURRENT_SOURCE_DIR}/layering ${PROJECT_BINARY_DIR})
set_tests_properties(layering PROPERTIES LABELS layering TIMEOUT 120)
