# The model of files and durability under all fake disks.
add_library(kho_test_medium STATIC disk/inode.c disk/medium.c)
target_link_libraries(kho_test_medium PRIVATE kho_flags PUBLIC PkgConfig::XXHASH)

# The fakes and rigs that several kinds of test share.
kho_sources(KHO_TEST_LIB node client)
add_library(kho_test_lib STATIC ${KHO_TEST_LIB} certs.c)
target_link_libraries(kho_test_lib PRIVATE kho_flags PUBLIC kho_node_core kho_security kho_test_medium)

# The imaginary site that fills an audit archive.
add_library(kho_test_archive STATIC archive_site.c)
target_link_libraries(kho_test_archive PRIVATE kho_flags PUBLIC kho_ops)

if(KHO_SANITIZE STREQUAL thread)
  add_library(kho_visible_close STATIC visible_close.c)
  set_target_properties(kho_visible_close PROPERTIES POSITION_INDEPENDENT_CODE ON)
  target_link_libraries(kho_visible_close PRIVATE kho_flags_plain ${CMAKE_DL_LIBS})
  target_link_libraries(kho_flags INTERFACE $<BUILD_LOCAL_INTERFACE:kho_visible_close>)
  target_link_options(kho_flags INTERFACE LINKER:--undefined=syscall)
endif()

add_test(NAME layering COMMAND ${CMAKE_CURRENT_SOURCE_DIR}/layering ${PROJECT_BINARY_DIR})
add_test(NAME layering.rules COMMAND ${CMAKE_CURRENT_SOURCE_DIR}/layering-test ${CMAKE_C_COMPILER})
add_test(NAME option-names COMMAND ${CMAKE_CURRENT_SOURCE_DIR}/option-names)
add_test(NAME grammar COMMAND ${CMAKE_CURRENT_SOURCE_DIR}/grammar ${PROJECT_BINARY_DIR})
add_test(NAME invariants COMMAND ${CMAKE_CURRENT_SOURCE_DIR}/invariants)
add_test(NAME version COMMAND ${CMAKE_CURRENT_SOURCE_DIR}/version ${PROJECT_BINARY_DIR} ${PROJECT_VERSION})
add_test(NAME fail-on-warning COMMAND ${CMAKE_CURRENT_SOURCE_DIR}/fail-on-warning-test ${CMAKE_C_COMPILER})
foreach(name layering layering.rules option-names grammar invariants version fail-on-warning)
  set_tests_properties(${name} PROPERTIES LABELS layering TIMEOUT 120)
  kho_label_if_lengthy(${name})
endforeach()
