# libkho consists of the core (kho_client_core), which does no I/O, the libuv driver with the public
# API, and the code for objects. tools.cmake builds admin/ and tools/.
kho_sources(KHO_RELAY_SOURCES lib/host_relay/server)
kho_sources(KHO_STREAMS lib/object)
kho_sources(KHO_CLIENT_DRIVER lib/api lib/host_relay lib/io)
kho_sources(KHO_CLIENT_CORE lib)
list(REMOVE_ITEM KHO_CLIENT_CORE ${KHO_CLIENT_DRIVER} ${KHO_STREAMS})
list(REMOVE_ITEM KHO_CLIENT_DRIVER ${KHO_RELAY_SOURCES})

add_library(kho_client_core STATIC ${KHO_CLIENT_CORE})
set_target_properties(kho_client_core PROPERTIES C_VISIBILITY_PRESET hidden LINKER_LANGUAGE C)
target_link_libraries(kho_client_core PRIVATE kho_flags PUBLIC PkgConfig::LZ4 PkgConfig::XXHASH)

# The shared and static libraries use the same objects. The shared one exports only include/kho.
add_library(kho_driver OBJECT ${KHO_CLIENT_DRIVER})
set_target_properties(kho_driver PROPERTIES C_VISIBILITY_PRESET hidden)
target_link_libraries(kho_driver PRIVATE kho_flags PkgConfig::UV PkgConfig::JANSSON PkgConfig::XXHASH
  PkgConfig::OPENSSL Threads::Threads)
target_include_directories(kho_driver SYSTEM PRIVATE ${CURL_INCLUDE_DIRS})

# libkho and the programs share the code for objects. The programs also need its internal functions,
# which libkho hides, so they link it directly.
add_library(kho_streams OBJECT ${KHO_STREAMS})
set_target_properties(kho_streams PROPERTIES C_VISIBILITY_PRESET hidden)
target_link_libraries(kho_streams PRIVATE kho_flags PkgConfig::OPENSSL)

# With link-time optimisation, libkho gets its own compilation of the core and the driver. The tests
# of those parts use the ordinary objects, which link faster.
if(KHO_WITH_LTO)
  add_library(kho_client_whole OBJECT ${KHO_CLIENT_DRIVER} $<TARGET_PROPERTY:kho_client_core,SOURCES>)
  set_target_properties(kho_client_whole PROPERTIES C_VISIBILITY_PRESET hidden INTERPROCEDURAL_OPTIMIZATION ON)
  target_link_libraries(kho_client_whole PRIVATE kho_flags PkgConfig::UV PkgConfig::JANSSON PkgConfig::LZ4
    PkgConfig::XXHASH PkgConfig::OPENSSL Threads::Threads)
  target_include_directories(kho_client_whole SYSTEM PRIVATE ${CURL_INCLUDE_DIRS})
  set(KHO_PARTS kho_streams kho_client_whole kho_security)

  # The static library must hold machine code, because a service may be built with any compiler.
  separate_arguments(flags UNIX_COMMAND "${CMAKE_C_FLAGS} ${CMAKE_C_FLAGS_RELEASE}")
  set(KHO_PARTIAL_LINKER ${CMAKE_C_COMPILER} ${flags} ${CMAKE_C_COMPILE_OPTIONS_IPO} -fPIC -nostdlib)
  if(CMAKE_C_COMPILER_ID STREQUAL GNU)
    list(APPEND KHO_PARTIAL_LINKER -flinker-output=nolto-rel)
  endif()
else()
  set(KHO_PARTS kho_streams kho_driver kho_client_core kho_security)
  set(KHO_PARTIAL_LINKER ${CMAKE_LINKER})
endif()

list(TRANSFORM KHO_PARTS REPLACE ".+" "$<TARGET_OBJECTS:\\0>" OUTPUT_VARIABLE KHO_OBJECTS)
set(KHO_LIBRARIES PkgConfig::UV PkgConfig::JANSSON PkgConfig::LZ4 PkgConfig::XXHASH Threads::Threads
  PkgConfig::OPENSSL ${CMAKE_DL_LIBS})
set(KHO_INCLUDES $<BUILD_INTERFACE:${PROJECT_SOURCE_DIR}/include>
  $<INSTALL_INTERFACE:${CMAKE_INSTALL_INCLUDEDIR}>)

add_library(kho SHARED ${KHO_OBJECTS})
set_target_properties(kho PROPERTIES VERSION 1.0.0 SOVERSION 1 LINKER_LANGUAGE C
  INTERPROCEDURAL_OPTIMIZATION ${KHO_WITH_LTO}
  LINK_DEPENDS ${CMAKE_CURRENT_SOURCE_DIR}/dist/libkho.map)
target_link_libraries(kho PRIVATE $<BUILD_INTERFACE:kho_flags> ${KHO_LIBRARIES})
target_link_options(kho PRIVATE LINKER:--version-script=${CMAKE_CURRENT_SOURCE_DIR}/dist/libkho.map)
# dlclose() must not unmap the library, because its threads may still be running.
target_link_options(kho PRIVATE LINKER:-z,nodelete)
target_include_directories(kho PUBLIC ${KHO_INCLUDES})
if(NOT KHO_SANITIZE AND NOT KHO_FUZZ)
  target_link_options(kho PRIVATE LINKER:--no-undefined)
endif()

# Adds a static library of the objects of the targets that follow. It holds one object with local
# internal symbols, so that a program's own client_create() cannot clash with ours. Make has no rule
# for the objects of another target, so the command also depends on the targets that build them.
function(kho_sealed_library name)
  set(object ${CMAKE_CURRENT_BINARY_DIR}/${name}$<CONFIG>.o)
  list(TRANSFORM ARGN REPLACE ".+" "$<TARGET_OBJECTS:\\0>" OUTPUT_VARIABLE objects)
  add_custom_command(OUTPUT ${object}
    COMMAND ${KHO_PARTIAL_LINKER} -r -o ${object} ${objects}
    COMMAND ${CMAKE_OBJCOPY} --localize-hidden ${object}
    DEPENDS ${ARGN} ${objects} COMMAND_EXPAND_LISTS VERBATIM)
  add_library(${name} STATIC ${object})
  set_target_properties(${name} PROPERTIES LINKER_LANGUAGE C)
  target_link_libraries(${name} PRIVATE $<BUILD_INTERFACE:kho_flags> ${KHO_LIBRARIES})
  target_include_directories(${name} PUBLIC ${KHO_INCLUDES})
  add_dependencies(${name} kho-relay)
endfunction()

kho_sealed_library(kho_static ${KHO_PARTS})
set_target_properties(kho_static PROPERTIES OUTPUT_NAME kho)

# libkho starts the host relay, and finds it in kho/ beside the shared library. The static library
# looks where that is installed, or in the build of a project that includes kho.
add_executable(kho-relay ${KHO_RELAY_SOURCES} ${KHO_OBJECTS})
set_target_properties(kho-relay PROPERTIES INTERPROCEDURAL_OPTIMIZATION ${KHO_WITH_LTO}
  RUNTIME_OUTPUT_DIRECTORY $<TARGET_FILE_DIR:kho>/kho)
target_link_libraries(kho-relay PRIVATE kho_flags ${KHO_LIBRARIES})
add_dependencies(kho-relay ${KHO_PARTS})
add_dependencies(kho kho-relay)
install(TARGETS kho-relay RUNTIME DESTINATION ${CMAKE_INSTALL_LIBDIR}/kho)
if(PROJECT_IS_TOP_LEVEL)
  set(KHO_LIBRARY_DIRECTORY ${CMAKE_INSTALL_FULL_LIBDIR})
else()
  set(KHO_LIBRARY_DIRECTORY $<TARGET_FILE_DIR:kho>)
endif()
set_source_files_properties(lib/host_relay/uplink.c PROPERTIES
  COMPILE_DEFINITIONS KHO_LIBRARY_DIRECTORY="${KHO_LIBRARY_DIRECTORY}")

if(KHO_TOOLS)
  include(tools.cmake)
endif()

# A project that includes kho gets the same targets as from find_package(). It installs only the
# shared library, which its own programs need.
if(NOT PROJECT_IS_TOP_LEVEL)
  add_library(kho::kho ALIAS kho)
  add_library(kho::kho_static ALIAS kho_static)
  target_link_libraries(kho INTERFACE PkgConfig::UV)
  set_target_properties(kho_static PROPERTIES EXCLUDE_FROM_ALL ON)
  install(TARGETS kho LIBRARY DESTINATION ${CMAKE_INSTALL_LIBDIR} NAMELINK_SKIP)
  return()
endif()

# The guides, the files to which they link, and all examples.
install(CODE "set(KHO_SOURCE [[${PROJECT_SOURCE_DIR}]])" CODE "set(KHO_GUIDES [[${CMAKE_INSTALL_DOCDIR}]])"
  SCRIPT ${PROJECT_SOURCE_DIR}/node/dist/install-guides.cmake)
install(DIRECTORY examples DESTINATION ${CMAKE_INSTALL_DOCDIR}/client PATTERN __pycache__ EXCLUDE)

# Example services, which the tests run.
file(GLOB KHO_EXAMPLES RELATIVE ${CMAKE_CURRENT_SOURCE_DIR}/examples CONFIGURE_DEPENDS examples/*.c)
foreach(source ${KHO_EXAMPLES})
  string(REPLACE ".c" "" name ${source})
  add_executable(example_${name} examples/${source})
  target_link_libraries(example_${name} PRIVATE kho_flags kho PkgConfig::UV Threads::Threads)
endforeach()

# Install the headers, both libraries, the pkg-config file and the CMake package.
set(KHO_CMAKE_DIR ${CMAKE_INSTALL_LIBDIR}/cmake/kho)
install(DIRECTORY ${PROJECT_SOURCE_DIR}/include/kho DESTINATION ${CMAKE_INSTALL_INCLUDEDIR}
  FILES_MATCHING PATTERN *.h)
install(TARGETS kho EXPORT kho-targets LIBRARY DESTINATION ${CMAKE_INSTALL_LIBDIR})
install(TARGETS kho_static EXPORT kho-static-targets ARCHIVE DESTINATION ${CMAKE_INSTALL_LIBDIR})
install(EXPORT kho-targets NAMESPACE kho:: DESTINATION ${KHO_CMAKE_DIR})
install(EXPORT kho-static-targets NAMESPACE kho:: DESTINATION ${KHO_CMAKE_DIR})
kho_man_page(dist/man/libkho.3.scd)

configure_package_config_file(dist/kho-config.cmake.in ${CMAKE_CURRENT_BINARY_DIR}/kho-config.cmake
  INSTALL_DESTINATION ${KHO_CMAKE_DIR})
write_basic_package_version_file(${CMAKE_CURRENT_BINARY_DIR}/kho-config-version.cmake
  VERSION ${PROJECT_VERSION} COMPATIBILITY SameMajorVersion)
install(FILES ${CMAKE_CURRENT_BINARY_DIR}/kho-config.cmake
  ${CMAKE_CURRENT_BINARY_DIR}/kho-config-version.cmake DESTINATION ${KHO_CMAKE_DIR})

# The path from the .pc file up to the prefix, so that an installed tree may be moved.
file(RELATIVE_PATH KHO_PC_PREFIX /prefix/${CMAKE_INSTALL_LIBDIR}/pkgconfig /prefix)
configure_file(dist/kho.pc.in ${CMAKE_CURRENT_BINARY_DIR}/kho.pc @ONLY)
install(FILES ${CMAKE_CURRENT_BINARY_DIR}/kho.pc DESTINATION ${CMAKE_INSTALL_LIBDIR}/pkgconfig)
