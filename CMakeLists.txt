# kho: storage node, client library, command line and benchmark.
#
#   cmake -S . -B build && cmake --build build -j
#
# Programs land in build/bin, libraries in build/lib. Options:
#   KHO_SANITIZE  address,undefined or thread: what tests/run builds with
#   KHO_FUZZ      ON: the libFuzzer targets of tests/fuzz (clang only)
#   KHO_COVERAGE  ON: counts lines and branches (gcc only): what tests/coverage builds with
#   KHO_TESTS     ON: the tests as well, several times as much: what tests/run builds with
#   KHO_WERROR    ON: warnings are errors; the default is ON with KHO_TESTS and OFF otherwise, so that
#                 a new warning of another compiler does not stop a user's build
#   KHO_LTO       ON: the node is compiled once more and optimised across its files, 2 to 3 % off what a
#                 put costs: for what is installed, and for what kho-bench measures of it
cmake_minimum_required(VERSION 3.20)
project(kho VERSION 0.1.0 LANGUAGES C DESCRIPTION "Replicated record storage of a data centre")

set(KHO_SANITIZE "" CACHE STRING "Sanitizers to build with, comma-separated")
option(KHO_FUZZ "Build the fuzzers (clang)" OFF)
option(KHO_COVERAGE "Count what is run (gcc)" OFF)
option(KHO_TESTS "Build the tests" OFF)
option(KHO_WERROR "Treat warnings as errors" ${KHO_TESTS})
option(KHO_LTO "Optimise the node across its files (Release)" OFF)

if(NOT CMAKE_BUILD_TYPE AND NOT CMAKE_CONFIGURATION_TYPES)
  set(CMAKE_BUILD_TYPE Release CACHE STRING "" FORCE)
endif()
set(CMAKE_C_STANDARD 17)
set(CMAKE_C_STANDARD_REQUIRED ON)
set(CMAKE_C_EXTENSIONS OFF)
set(CMAKE_EXPORT_COMPILE_COMMANDS ON)
set(CMAKE_RUNTIME_OUTPUT_DIRECTORY ${CMAKE_BINARY_DIR}/bin)
set(CMAKE_LIBRARY_OUTPUT_DIRECTORY ${CMAKE_BINARY_DIR}/lib)
set(CMAKE_ARCHIVE_OUTPUT_DIRECTORY ${CMAKE_BINARY_DIR}/lib)
set(CMAKE_POSITION_INDEPENDENT_CODE ON)
set(CMAKE_C_FLAGS_RELEASE "-O2 -g")

include(GNUInstallDirs)
include(CMakePackageConfigHelpers)
include(CheckIPOSupported)
include(CheckSymbolExists)
find_package(PkgConfig REQUIRED)
find_package(Threads REQUIRED)
pkg_check_modules(URING REQUIRED IMPORTED_TARGET liburing)
pkg_check_modules(UV REQUIRED IMPORTED_TARGET libuv)
pkg_check_modules(CURL REQUIRED IMPORTED_TARGET libcurl)
pkg_check_modules(LZ4 REQUIRED IMPORTED_TARGET liblz4)
pkg_check_modules(XXHASH REQUIRED IMPORTED_TARGET libxxhash)
pkg_check_modules(JANSSON REQUIRED IMPORTED_TARGET jansson)
pkg_check_modules(ZLIB REQUIRED IMPORTED_TARGET zlib)
pkg_check_modules(INIH REQUIRED IMPORTED_TARGET inih)

# libxxhash may carry a dispatcher that hashes with the processor's widest vectors (base/hash.h).
set(CMAKE_REQUIRED_LIBRARIES PkgConfig::XXHASH)
check_symbol_exists(XXH3_64bits_dispatch xxh_x86dispatch.h KHO_XXH_DISPATCH)
unset(CMAKE_REQUIRED_LIBRARIES)

# What all of kho is compiled with: kho_flags; without sanitizers, kho_flags_plain.
add_library(kho_flags_plain INTERFACE)
target_compile_options(kho_flags_plain INTERFACE
  -Wall -Wextra $<$<BOOL:${KHO_WERROR}>:-Werror> -Wshadow -Wstrict-prototypes -Wmissing-prototypes -Wpointer-arith
  -Wcast-align -Wwrite-strings -Wformat=2 -Wundef -Wvla -fno-common -fstack-protector-strong)
target_compile_definitions(kho_flags_plain INTERFACE _GNU_SOURCE KHO_VERSION="${PROJECT_VERSION}")
target_include_directories(kho_flags_plain INTERFACE ${PROJECT_SOURCE_DIR}
  ${PROJECT_SOURCE_DIR}/include)
if(KHO_XXH_DISPATCH)
  target_compile_definitions(kho_flags_plain INTERFACE KHO_XXH_DISPATCH)
endif()
add_library(kho_flags INTERFACE)
target_link_libraries(kho_flags INTERFACE kho_flags_plain)
if(KHO_SANITIZE)
  target_compile_options(kho_flags INTERFACE -fsanitize=${KHO_SANITIZE} -fno-omit-frame-pointer
    -fno-sanitize-recover=all)
  target_link_options(kho_flags INTERFACE -fsanitize=${KHO_SANITIZE})
endif()
if(KHO_COVERAGE)
  # -O0: a branch of the source stays a branch. Threads count the same branches: atomically.
  target_compile_options(kho_flags INTERFACE --coverage -O0 -fprofile-update=atomic)
  target_compile_definitions(kho_flags INTERFACE KHO_COVERAGE)
  target_link_options(kho_flags INTERFACE --coverage)
endif()

if(KHO_FUZZ)
  # Comparisons are traced in the targets and in what is compiled with them (tests/fuzz): in the
  # libraries that would take nearly half of the time.
  target_compile_options(kho_flags INTERFACE -fsanitize=address,undefined
    -fsanitize-coverage=inline-8bit-counters,pc-table -fno-omit-frame-pointer
    -fno-sanitize-recover=all)
  target_link_options(kho_flags INTERFACE -fsanitize=address,undefined)
endif()

# A configuration that is there stays: it is the administrator's. With the prefix /usr it is in /etc,
# elsewhere it moves with `cmake --install --prefix`.
set(KHO_CONF_DIR ${CMAKE_INSTALL_FULL_SYSCONFDIR}/kho)
if(CMAKE_INSTALL_FULL_SYSCONFDIR STREQUAL "${CMAKE_INSTALL_PREFIX}/${CMAKE_INSTALL_SYSCONFDIR}")
  set(KHO_CONF_DIR "\${CMAKE_INSTALL_PREFIX}/${CMAKE_INSTALL_SYSCONFDIR}/kho")
endif()
function(kho_install_conf file)
  install(CODE "
    if(NOT EXISTS \"\$ENV{DESTDIR}${KHO_CONF_DIR}/${file}\")
      file(INSTALL \"${CMAKE_CURRENT_SOURCE_DIR}/dist/${file}\" DESTINATION \"${KHO_CONF_DIR}\")
    endif()")
endfunction()

# Sets the variable to the C files in the given directories and below them.
function(kho_sources variable)
  list(TRANSFORM ARGN APPEND /*.c OUTPUT_VARIABLE patterns)
  file(GLOB_RECURSE sources CONFIGURE_DEPENDS ${patterns})
  set(${variable} ${sources} PARENT_SCOPE)
endfunction()

# Only what ships or is measured gains by it, and only that pays for the link.
set(KHO_NODE_WHOLE OFF)
if(KHO_LTO AND CMAKE_BUILD_TYPE STREQUAL "Release" AND NOT KHO_SANITIZE AND NOT KHO_COVERAGE)
  check_ipo_supported(RESULT KHO_NODE_WHOLE OUTPUT KHO_LTO_ERROR LANGUAGES C)
endif()

add_subdirectory(node)
add_subdirectory(client)
add_subdirectory(bench)
if(KHO_TESTS)
  enable_testing()
  add_subdirectory(tests)
endif()
