# kho: storage node, client library, command line and benchmark.
#
#   cmake -S . -B build && cmake --build build -j2
#
# Unless CC or CMAKE_C_COMPILER names a compiler, node/dist/find-compiler chooses it.
# Programs are written to build/bin, and libraries to build/lib. Options:
#   KHO_NODE      OFF leaves out kho-node and kho-bench
#   KHO_TOOLS     OFF leaves out kho, kho-agent, kho-s3 and kho-bench. If both are OFF, only libkho is
#                 built. The tests' environment variable of this name has no effect on the build
#   KHO_SANITIZE  the sanitizers to use: address,undefined or thread
#   KHO_FUZZ      ON builds the libFuzzer targets of tests/fuzz (clang only)
#   KHO_COVERAGE  ON measures line and branch coverage (gcc only); tests/coverage uses it
#   KHO_TESTS     ON also builds the tests, which takes several times as long
#   KHO_WERROR    ON treats warnings as errors. It is ON by default only with KHO_TESTS, so that a
#                 new warning from another compiler does not stop a user's build
#   KHO_LTO       ON compiles the node and libkho a second time with link-time optimisation, as in
#                 the packages and the archive. That makes a call a few per cent cheaper
#
# A project that includes this one (FetchContent or add_subdirectory) gets the targets kho::kho and
# kho::kho_static, and keeps its own settings. KHO_NODE and KHO_TOOLS are then OFF by default.

# cmake_minimum_required() would not name the remedy.
if(CMAKE_VERSION VERSION_LESS 4.4)
  message(FATAL_ERROR "kho needs CMake 4.4 or later, but this is ${CMAKE_VERSION}. These commands fetch it:\n"
    "  \"${CMAKE_CURRENT_LIST_DIR}/tests/lib/install-deps\" --library\n"
    "  export PATH=\"${CMAKE_CURRENT_LIST_DIR}/build-tools/bin:$PATH\"\n"
    "For a project that includes kho, install your own, for example with 'pipx install cmake'.")
endif()
cmake_minimum_required(VERSION 4.4)

# The default compiler of most systems is too old. Refusing before project() keeps it out of the cache.
set(KHO_COMPILER_REMEDY "On Debian, 'apt install clang-22' or kho's tests/lib/install-deps installs one.")
if(NOT CMAKE_C_COMPILER AND NOT DEFINED ENV{CC} AND NOT CMAKE_TOOLCHAIN_FILE AND NOT DEFINED ENV{CMAKE_TOOLCHAIN_FILE})
  execute_process(COMMAND ${CMAKE_CURRENT_LIST_DIR}/node/dist/find-compiler OUTPUT_VARIABLE KHO_COMPILER
    OUTPUT_STRIP_TRAILING_WHITESPACE)
  if(NOT KHO_COMPILER)
    message(FATAL_ERROR "kho needs GCC 16 or clang 22, but PATH has neither. ${KHO_COMPILER_REMEDY}")
  endif()
  set(CMAKE_C_COMPILER ${KHO_COMPILER} CACHE FILEPATH "C compiler")
endif()
project(kho VERSION 0.7.0 LANGUAGES C DESCRIPTION "Replicated record storage of a data centre")
if(NOT (CMAKE_C_COMPILER_ID STREQUAL GNU AND CMAKE_C_COMPILER_VERSION VERSION_GREATER_EQUAL 16)
    AND NOT (CMAKE_C_COMPILER_ID STREQUAL Clang AND CMAKE_C_COMPILER_VERSION VERSION_GREATER_EQUAL 22))
  message(FATAL_ERROR "kho needs GCC 16 or clang 22, but this build uses ${CMAKE_C_COMPILER}, which is "
    "${CMAKE_C_COMPILER_ID} ${CMAKE_C_COMPILER_VERSION}. ${KHO_COMPILER_REMEDY} Then delete ${CMAKE_BINARY_DIR}/CMakeCache.txt, "
    "and configure again with that compiler, as in 'CC=clang-22 cmake ...'.")
endif()

option(KHO_NODE "Build kho-node and kho-bench" ${PROJECT_IS_TOP_LEVEL})
option(KHO_TOOLS "Build kho, kho-agent, kho-s3 and kho-bench" ${PROJECT_IS_TOP_LEVEL})
set(KHO_SANITIZE "" CACHE STRING "Sanitizers to build with, comma-separated")
option(KHO_FUZZ "Build the fuzzers (clang)" OFF)
option(KHO_COVERAGE "Measure code coverage (gcc)" OFF)
option(KHO_TESTS "Build the tests" OFF)
option(KHO_WERROR "Treat warnings as errors" ${KHO_TESTS})
option(KHO_LTO "Build the node and libkho with link-time optimisation (Release)" OFF)

if(KHO_TESTS AND NOT (KHO_NODE AND KHO_TOOLS))
  message(FATAL_ERROR "The tests need all programs; set KHO_NODE=ON and KHO_TOOLS=ON, or KHO_TESTS=OFF")
endif()

if(PROJECT_IS_TOP_LEVEL)
  if(NOT CMAKE_BUILD_TYPE AND NOT CMAKE_CONFIGURATION_TYPES)
    set(CMAKE_BUILD_TYPE Release CACHE STRING "" FORCE)
  endif()
  set(CMAKE_EXPORT_COMPILE_COMMANDS ON)
else()
  # kho's sources cannot follow these settings. The changes apply only to kho's directories.
  set(CMAKE_UNITY_BUILD OFF)
  set(CMAKE_INTERPROCEDURAL_OPTIMIZATION OFF)
endif()
set(CMAKE_C_STANDARD 23)
set(CMAKE_C_STANDARD_REQUIRED ON)
set(CMAKE_C_EXTENSIONS OFF)
set(CMAKE_RUNTIME_OUTPUT_DIRECTORY ${PROJECT_BINARY_DIR}/bin)
set(CMAKE_LIBRARY_OUTPUT_DIRECTORY ${PROJECT_BINARY_DIR}/lib)
set(CMAKE_ARCHIVE_OUTPUT_DIRECTORY ${PROJECT_BINARY_DIR}/lib)
set(CMAKE_POSITION_INDEPENDENT_CODE ON)
set(CMAKE_C_FLAGS_RELEASE -O2)
if(CMAKE_BUILD_TYPE STREQUAL Release)
  # Line tables suffice for stack traces and profiles, and build faster. CFLAGS=-g adds the rest.
  string(PREPEND CMAKE_C_FLAGS "-g1 ")
endif()

include(GNUInstallDirs)
include(CMakePackageConfigHelpers)
include(CheckIPOSupported)
include(CheckSymbolExists)
find_package(PkgConfig REQUIRED)
find_package(Threads REQUIRED)

# RHEL 9 and Ubuntu 22.04 must meet every minimum (node/doc/install.md). tests/lib/symbols checks that
# the programs call no later function, and `tests/distribution oldest` runs them with old versions.
# Each part requires only the libraries that it uses, which tests/lib/parts checks.
pkg_check_modules(UV REQUIRED IMPORTED_TARGET libuv>=1.40)
pkg_check_modules(CURL REQUIRED libcurl>=7.76) # only its headers: see client/lib/io/libcurl.h
pkg_check_modules(LZ4 REQUIRED IMPORTED_TARGET liblz4>=1.9.3)
pkg_check_modules(XXHASH REQUIRED IMPORTED_TARGET libxxhash>=0.8.0)
pkg_check_modules(JANSSON REQUIRED IMPORTED_TARGET jansson>=2.13)
pkg_check_modules(OPENSSL REQUIRED IMPORTED_TARGET libssl>=3.0 libcrypto>=3.0)
if(KHO_NODE OR KHO_TOOLS)
  pkg_check_modules(ZSTD REQUIRED IMPORTED_TARGET libzstd>=1.4.8)
  pkg_check_modules(INIH REQUIRED IMPORTED_TARGET inih)
  if(INIH_VERSION MATCHES "^[0-9]" AND INIH_VERSION VERSION_LESS 49) # inih 53 calls its version "undefined"
    message(FATAL_ERROR "kho needs inih 49 or later, but found ${INIH_VERSION}")
  endif()
endif()
if(KHO_NODE)
  pkg_check_modules(URING REQUIRED IMPORTED_TARGET liburing>=2.1)
endif()
if(KHO_TOOLS)
  pkg_check_modules(MICROHTTPD REQUIRED IMPORTED_TARGET libmicrohttpd>=0.9.72)
  pkg_check_modules(GNUTLS REQUIRED IMPORTED_TARGET gnutls>=3.7.0) # the TLS of libmicrohttpd
  pkg_check_modules(EXPAT REQUIRED IMPORTED_TARGET expat>=2.2.10)
  pkg_check_modules(SQLITE REQUIRED IMPORTED_TARGET sqlite3>=3.34)
  pkg_check_modules(ISAL REQUIRED IMPORTED_TARGET libisal>=2.30)
  pkg_check_modules(ZLIB REQUIRED IMPORTED_TARGET zlib>=1.2.11)
  pkg_check_modules(UTF8PROC REQUIRED IMPORTED_TARGET libutf8proc>=2.3) # its ABI's version, as of release 2.5
endif()

# libxxhash may include a dispatcher that uses the CPU's widest vectors (base/hash.h).
set(CMAKE_REQUIRED_LIBRARIES PkgConfig::XXHASH)
check_symbol_exists(XXH3_64bits_dispatch xxh_x86dispatch.h KHO_XXH_DISPATCH)
unset(CMAKE_REQUIRED_LIBRARIES)

# Unlike -Werror, this launcher leaves the compiler's options unchanged, so ccache can reuse its objects.
if(KHO_WERROR)
  list(PREPEND CMAKE_C_COMPILER_LAUNCHER ${PROJECT_SOURCE_DIR}/node/dist/fail-on-warning)
endif()

# kho_flags has the compiler options for all of kho. kho_flags_plain omits the instrumentation.
add_library(kho_flags_plain INTERFACE)
target_compile_options(kho_flags_plain INTERFACE
  -Wall -Wextra -Wshadow -Wstrict-prototypes -Wmissing-prototypes -Wpointer-arith
  -Wcast-align -Wwrite-strings -Wformat=2 -Wundef -Wvla -fno-common -fstack-protector-strong)
# With type-based alias analysis, link-time optimisation and a profile, GCC may assume that
# queue_pop() leaves the head of the queue unchanged, and compile a correct loop to an endless one.
target_compile_options(kho_flags_plain INTERFACE -fno-strict-aliasing)
target_compile_definitions(kho_flags_plain INTERFACE _GNU_SOURCE KHO_VERSION="${PROJECT_VERSION}")
target_include_directories(kho_flags_plain INTERFACE ${PROJECT_SOURCE_DIR}
  ${PROJECT_SOURCE_DIR}/include)
target_link_libraries(kho_flags_plain INTERFACE PkgConfig::OPENSSL) # for base/sha256.h
# The programs share static libraries, but each must load only what it calls. Few compilers ask for that by default.
target_link_options(kho_flags_plain INTERFACE LINKER:--as-needed)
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
  # -O0 preserves the branches of the source. Threads share the counters, so updates are atomic.
  target_compile_options(kho_flags INTERFACE --coverage -O0 -fprofile-update=atomic)
  target_compile_definitions(kho_flags INTERFACE KHO_COVERAGE)
  target_link_options(kho_flags INTERFACE --coverage)
endif()

if(KHO_FUZZ)
  # Only the fuzz targets and the sources compiled with them trace comparisons (tests/fuzz).
  # Tracing them in the libraries would take nearly half of the run time.
  target_compile_options(kho_flags INTERFACE -fsanitize=address,undefined
    -fsanitize-coverage=inline-8bit-counters,pc-table -fno-omit-frame-pointer
    -fno-sanitize-recover=all)
  target_link_options(kho_flags INTERFACE -fsanitize=address,undefined)
endif()

# Installation never overwrites an existing configuration file. With the prefix /usr, the files go to
# /etc. With any other prefix, they follow `cmake --install --prefix`.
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

# Builds and installs the man page NAME.SECTION.scd, if scdoc is present. The page may include the help
# of a program, given as a second argument. Instrumented and cross builds do not run their programs.
find_program(KHO_SCDOC scdoc)
function(kho_man_page source)
  if(NOT KHO_SCDOC OR CMAKE_CROSSCOMPILING OR KHO_SANITIZE OR KHO_FUZZ OR KHO_COVERAGE)
    return()
  endif()
  get_filename_component(name ${source} NAME_WLE)
  string(REGEX MATCH "[0-9]$" section ${name})
  set(tools ${PROJECT_SOURCE_DIR}/node/dist/man)
  set(page ${CMAKE_CURRENT_BINARY_DIR}/${name})
  if(ARGN)
    set(program $<TARGET_FILE:${ARGN}>)
  endif()
  add_custom_command(OUTPUT ${page}
    COMMAND ${tools}/generate ${CMAKE_CURRENT_SOURCE_DIR}/${source} ${page} ${program}
    DEPENDS ${source} ${tools}/generate ${tools}/help.awk ${ARGN} VERBATIM)
  add_custom_target(man_${name} ALL DEPENDS ${page})
  install(FILES ${page} DESTINATION ${CMAKE_INSTALL_MANDIR}/man${section})
endfunction()

# Sets the variable to the C files in the given directories and below them.
function(kho_sources variable)
  list(TRANSFORM ARGN APPEND /*.c OUTPUT_VARIABLE patterns)
  file(GLOB_RECURSE sources CONFIGURE_DEPENDS ${patterns})
  set(${variable} ${sources} PARENT_SCOPE)
endfunction()

# Link-time optimisation makes linking slow, so only uninstrumented Release builds use it.
set(KHO_WITH_LTO OFF)
if(KHO_LTO AND CMAKE_BUILD_TYPE STREQUAL "Release" AND NOT KHO_SANITIZE AND NOT KHO_COVERAGE)
  check_ipo_supported(RESULT KHO_WITH_LTO OUTPUT KHO_LTO_ERROR LANGUAGES C)
  if(NOT KHO_WITH_LTO)
    message(FATAL_ERROR "KHO_LTO is ON, but link-time optimisation does not work. Install llvm-22 for clang 22, and "
      "configure again with --fresh, or set KHO_LTO=OFF.\n${KHO_LTO_ERROR}")
  endif()
endif()

add_subdirectory(include)
add_subdirectory(client)
if(KHO_NODE)
  add_subdirectory(node)
endif()
if(KHO_NODE AND KHO_TOOLS)
  add_subdirectory(bench)
endif()
if(KHO_TESTS)
  enable_testing()
  add_subdirectory(tests)
  # A sanitizer makes optimising several times as slow, and the tests spend little time in this code.
  if(KHO_SANITIZE STREQUAL thread OR (KHO_SANITIZE MATCHES address AND CMAKE_C_COMPILER_ID STREQUAL Clang))
    set_property(TARGET kho_ops kho_client_program kho_agent kho_commands kho_s3 APPEND PROPERTY COMPILE_OPTIONS -O0)
  endif()
endif()
