# The code that calls OpenSSL, which the drivers of the node and the client and the command line
# share. Its symbols are hidden, because its objects become part of libkho.
kho_sources(KHO_SECURITY internal/security)
add_library(kho_security STATIC ${KHO_SECURITY})
set_target_properties(kho_security PROPERTIES C_VISIBILITY_PRESET hidden)
target_link_libraries(kho_security PRIVATE kho_flags PUBLIC PkgConfig::OPENSSL PkgConfig::XXHASH)

# The options, help, configuration files, log, signals and resource limits of all programs.
if(KHO_NODE OR KHO_TOOLS)
  kho_sources(KHO_PROGRAM internal/program)
  add_library(kho_program STATIC ${KHO_PROGRAM} internal/base/resources.c)
  target_link_libraries(kho_program PRIVATE kho_flags PUBLIC PkgConfig::INIH PkgConfig::JANSSON)
endif()
