# The admin's library, the tools kho, kho-agent and kho-s3, and the files that are installed with them.
# CMakeLists.txt includes this file unless KHO_TOOLS is OFF.

# kho_admin is libkho together with admin/, which has a core without I/O too. It is not installed.
kho_sources(KHO_ADMIN_API admin/api)
kho_sources(KHO_ADMIN_CORE admin)
list(REMOVE_ITEM KHO_ADMIN_CORE ${KHO_ADMIN_API})
add_library(kho_admin_core STATIC ${KHO_ADMIN_CORE})
target_link_libraries(kho_admin_core PRIVATE kho_flags PUBLIC kho_client_core)
add_library(kho_admin_api OBJECT ${KHO_ADMIN_API})
target_link_libraries(kho_admin_api PRIVATE kho_flags PkgConfig::UV PkgConfig::JANSSON PkgConfig::XXHASH)
set_target_properties(kho_admin_core kho_admin_api PROPERTIES C_VISIBILITY_PRESET hidden)
kho_sealed_library(kho_admin ${KHO_PARTS} kho_admin_core kho_admin_api)

# The backup job's core is a library of its own, so that tests/lib/purity can check it.
kho_sources(KHO_BACKUP_CORE tools/agent/backup/core)
add_library(kho_backup_core STATIC ${KHO_BACKUP_CORE})
target_link_libraries(kho_backup_core PRIVATE kho_flags)

# The layers between kho_admin and the programs. Each is a static library that links the one below.
set(below kho_program kho_admin kho_security PkgConfig::UV PkgConfig::JANSSON PkgConfig::XXHASH PkgConfig::LZ4
  Threads::Threads m)
set(layers object ops client_program http agent)
set(directories object ops program http agent)
foreach(layer directory IN ZIP_LISTS layers directories)
  kho_sources(sources tools/${directory})
  list(FILTER sources EXCLUDE REGEX "/main\\.c$")
  list(REMOVE_ITEM sources ${KHO_BACKUP_CORE})
  if(sources)
    add_library(kho_${layer} STATIC ${sources})
    target_link_libraries(kho_${layer} PRIVATE kho_flags PUBLIC ${below})
    set(below kho_${layer})
  endif()
endforeach()
target_sources(kho_object PRIVATE "$<FILTER:$<TARGET_OBJECTS:kho_streams>,EXCLUDE,/handle[.]c>")
add_dependencies(kho_object kho_streams)
target_link_libraries(kho_agent PUBLIC kho_backup_core)
target_link_libraries(kho_ops PUBLIC PkgConfig::SQLITE PkgConfig::UTF8PROC PkgConfig::ZLIB PkgConfig::ZSTD)
target_link_libraries(kho_http PUBLIC PkgConfig::MICROHTTPD PkgConfig::GNUTLS)
target_sources(kho_ops PRIVATE ${PROJECT_SOURCE_DIR}/include/internal/proto/map_changes.c)

# The command line links libkho statically, so that build/bin/kho runs from anywhere.
kho_sources(KHO_CLI tools/cli)
if(KHO_CLI)
  list(FILTER KHO_CLI EXCLUDE REGEX "/main\\.c$")
  add_library(kho_commands STATIC ${KHO_CLI})
  target_link_libraries(kho_commands PRIVATE kho_flags PUBLIC kho_client_program)
  add_executable(kho_cli tools/cli/main.c)
  set_target_properties(kho_cli PROPERTIES OUTPUT_NAME kho)
  target_link_libraries(kho_cli PRIVATE kho_flags kho_commands)
  set_source_files_properties(tools/program/kho_conf.c PROPERTIES COMPILE_DEFINITIONS
    KHO_INSTALLED_CONF="${CMAKE_INSTALL_FULL_SYSCONFDIR}/kho/kho.conf")
  kho_install_conf(kho.conf)
  install(TARGETS kho_cli RUNTIME DESTINATION ${CMAKE_INSTALL_BINDIR})
  kho_man_page(dist/man/kho.1.scd kho_cli)
  kho_man_page(dist/man/kho.conf.5.scd kho_cli)
  install(FILES dist/kho.bash-completion RENAME kho
    DESTINATION ${CMAKE_INSTALL_DATADIR}/bash-completion/completions)
endif()

# kho-agent, its configuration files, and the files for Prometheus and Grafana.
add_executable(kho-agent tools/agent/main.c)
target_link_libraries(kho-agent PRIVATE kho_flags kho_agent)
install(FILES dist/kho-backup-key.conf DESTINATION lib/systemd/system/kho-agent@backup.service.d)
foreach(job audit backup mirror monitor receipts repair)
  kho_install_conf(kho-${job}.conf)
endforeach()
install(FILES ${CMAKE_CURRENT_BINARY_DIR}/prometheus-alerts.yml dist/grafana-dashboard.json
  DESTINATION ${CMAKE_INSTALL_DATADIR}/kho)

# The playbooks and the manifests. The jobs' configuration files name scripts of the playbooks too.
install(DIRECTORY ${PROJECT_SOURCE_DIR}/node/dist/ansible ${PROJECT_SOURCE_DIR}/node/dist/kubernetes
  DESTINATION ${CMAKE_INSTALL_DATADIR}/kho PATTERN __pycache__ EXCLUDE
  PATTERN job-directory PERMISSIONS OWNER_READ OWNER_WRITE OWNER_EXECUTE GROUP_READ GROUP_EXECUTE WORLD_READ WORLD_EXECUTE)

# The alerts link to the installed runbook. Their source names its place in the Debian package.
set_property(DIRECTORY APPEND PROPERTY CMAKE_CONFIGURE_DEPENDS dist/prometheus-alerts.yml)
file(READ dist/prometheus-alerts.yml KHO_ALERTS)
string(REPLACE /usr/share/doc/kho-tools "${CMAKE_INSTALL_FULL_DOCDIR}" KHO_ALERTS "${KHO_ALERTS}")
file(WRITE ${CMAKE_CURRENT_BINARY_DIR}/prometheus-alerts.yml "${KHO_ALERTS}")

# kho-s3, the S3 gateway.
kho_sources(KHO_S3 tools/s3)
list(FILTER KHO_S3 EXCLUDE REGEX "/main\\.c$")
add_library(kho_s3 STATIC ${KHO_S3})
target_link_libraries(kho_s3 PRIVATE kho_flags
  PUBLIC kho_http PkgConfig::EXPAT PkgConfig::SQLITE PkgConfig::ISAL)
add_executable(kho-s3 tools/s3/main.c)
target_link_libraries(kho-s3 PRIVATE kho_flags kho_s3)
kho_install_conf(kho-s3.conf)

# Both daemons have a man page and a unit, and share their completion.
foreach(program kho-agent kho-s3)
  install(TARGETS ${program} RUNTIME DESTINATION ${CMAKE_INSTALL_BINDIR})
  kho_man_page(dist/man/${program}.8.scd ${program})
  install(FILES dist/kho-agent.bash-completion RENAME ${program}
    DESTINATION ${CMAKE_INSTALL_DATADIR}/bash-completion/completions)
  configure_file(dist/${program}@.service.in ${program}@.service @ONLY)
  install(FILES ${CMAKE_CURRENT_BINARY_DIR}/${program}@.service DESTINATION lib/systemd/system)
endforeach()
