# Each directory holds one kind of test. pytest runs system/ and bindings/, and ctest the others. A
# test's ctest label is the name of its directory.
#   unit      one module in isolation (cmocka)
#   scenario  one scripted story on the simulator (cmocka)
#   sim       seeded random runs of both cores
#   model     exhaustively checked models of the protocol rules
#   mutation  both cores with deliberate bugs, which the simulator must find
#   failure   the N-th allocation, op or completion fails
#   crash     the disk states that power cuts leave
#   system    real processes
#   bindings  the clients in all languages, with real processes
#   fuzz      libFuzzer targets; without KHO_FUZZ, their corpora are only replayed
find_package(PkgConfig REQUIRED)
pkg_check_modules(CMOCKA REQUIRED IMPORTED_TARGET cmocka>=1.1.5)
if(CMOCKA_VERSION VERSION_GREATER_EQUAL 2)
  # cmocka 2 deprecates assert_in_range(), but the earlier versions lack its successors.
  target_compile_definitions(PkgConfig::CMOCKA INTERFACE CMOCKA_DISABLE_DEPRECATION_WARNINGS)
endif()

# Test code is not optimised, because that would take up to six times as long to compile and save no
# run time.
set(KHO_TEST_CODE -O0)

# There are hundreds of test programs to link, so the tests use the faster linker mold if it is installed.
include(CheckLinkerFlag)
check_linker_flag(C -fuse-ld=mold KHO_HAS_MOLD)
if(KHO_HAS_MOLD)
  add_link_options(-fuse-ld=mold)
endif()

option(KHO_QUICK "Build only the tests of the quick tier" OFF)
file(STRINGS lengthy.txt KHO_LENGTHY REGEX "^[a-z]")
set_property(DIRECTORY APPEND PROPERTY CMAKE_CONFIGURE_DEPENDS lengthy.txt)

# Gives a test the label "lengthy" if lengthy.txt lists it. With KHO_QUICK, such a test is also disabled.
# If it has a program of its own, as unit.index_test has unit_index_test, that program is not built.
function(kho_label_if_lengthy name)
  if(NOT name IN_LIST KHO_LENGTHY)
    return()
  endif()
  set_property(TEST ${name} APPEND PROPERTY LABELS lengthy)
  set_tests_properties(${name} PROPERTIES DISABLED ${KHO_QUICK})
  string(REPLACE . _ program ${name})
  if(TARGET ${program})
    set_target_properties(${program} PROPERTIES EXCLUDE_FROM_ALL ${KHO_QUICK})
  endif()
endfunction()

# Adds a test that runs the program `target` with the remaining arguments, and limits each of its
# processes to `cpu_seconds` of CPU time. A process that exceeds the limit is ended by SIGXCPU.
#
# CPU time does not depend on what else the machine does. The limit on elapsed time is 30 minutes
# longer, and only ends a test that is blocked.
find_program(KHO_PRLIMIT prlimit REQUIRED)
function(kho_cpu_limited_test name labels cpu_seconds target)
  if(KHO_COVERAGE) # That build is not optimised.
    math(EXPR cpu_seconds "${cpu_seconds} * 10")
  endif()
  add_test(NAME ${name} COMMAND ${KHO_PRLIMIT} --cpu=${cpu_seconds}: $<TARGET_FILE:${target}> ${ARGN})
  math(EXPR elapsed_seconds "${cpu_seconds} + 30 * 60")
  set_tests_properties(${name} PROPERTIES LABELS "${labels}" TIMEOUT ${elapsed_seconds})
  kho_label_if_lengthy(${name})
endfunction()

foreach(kind lib unit sim scenario crash system bindings fuzz)
  add_subdirectory(${kind})
endforeach()
if(KHO_QUICK)
  return()
endif()

add_subdirectory(failure)
option(KHO_MUTATIONS "Compile the cores a second time, with the deliberate bugs" ON)
# These tests only compute, over millions of states or seeds, so sanitizer builds skip them.
if(NOT KHO_SANITIZE)
  add_subdirectory(model)
  if(KHO_MUTATIONS)
    add_subdirectory(mutation)
  endif()
endif()
