# The core uses no I/O, clock or threads; tests/lib/purity checks that with nm. The driver adds
# io_uring, sockets, the data directory, options and logging. Both are libraries, so that kho-bench
# can measure the storage engine without the program.
kho_sources(KHO_NODE_DRIVER daemon io)
list(FILTER KHO_NODE_DRIVER EXCLUDE REGEX "/daemon/main\\.c$")
kho_sources(KHO_NODE_CORE server rpc audit store base)
list(APPEND KHO_NODE_CORE ${CMAKE_CURRENT_SOURCE_DIR}/shard.c)

list(APPEND KHO_NODE_CORE ${PROJECT_SOURCE_DIR}/include/internal/proto/map_changes.c)
add_library(kho_node_core STATIC ${KHO_NODE_CORE})
target_link_libraries(kho_node_core PRIVATE kho_flags PUBLIC PkgConfig::LZ4 PkgConfig::ZSTD
  PkgConfig::XXHASH)

add_library(kho_node_driver STATIC ${KHO_NODE_DRIVER})
target_link_libraries(kho_node_driver PRIVATE kho_flags
  PUBLIC kho_node_core kho_security PkgConfig::URING kho_program
  Threads::Threads)

# The program is compiled separately with link-time optimisation, which makes a put 2 to 3 % cheaper.
# The tests use the ordinary libraries, which link faster.
if(KHO_WITH_LTO)
  add_library(kho_node_whole STATIC ${KHO_NODE_CORE} ${KHO_NODE_DRIVER})
  set_target_properties(kho_node_whole PROPERTIES INTERPROCEDURAL_OPTIMIZATION ON)
  target_compile_options(kho_node_whole PRIVATE -fno-semantic-interposition)
  target_link_libraries(kho_node_whole PRIVATE kho_flags PUBLIC PkgConfig::LZ4 PkgConfig::ZSTD
    PkgConfig::XXHASH kho_security PkgConfig::URING kho_program
    Threads::Threads)
else()
  add_library(kho_node_whole ALIAS kho_node_driver)
endif()

add_executable(kho-node daemon/main.c)
target_link_libraries(kho-node PRIVATE kho_flags kho_node_whole)
set_target_properties(kho-node PROPERTIES INTERPROCEDURAL_OPTIMIZATION ${KHO_WITH_LTO})
install(TARGETS kho-node RUNTIME DESTINATION ${CMAKE_INSTALL_BINDIR})
install(FILES dist/kho-node.bash-completion RENAME kho-node
  DESTINATION ${CMAKE_INSTALL_DATADIR}/bash-completion/completions)
kho_man_page(dist/man/kho-node.8.scd kho-node)
kho_man_page(dist/man/kho-node.conf.5.scd kho-node)

# Install the systemd unit, its user and an initial configuration.
configure_file(dist/kho-node@.service.in kho-node@.service @ONLY)
install(FILES ${CMAKE_CURRENT_BINARY_DIR}/kho-node@.service DESTINATION lib/systemd/system)
install(FILES dist/kho-node.sysusers DESTINATION lib/sysusers.d RENAME kho.conf)
kho_install_conf(kho-node.conf)
