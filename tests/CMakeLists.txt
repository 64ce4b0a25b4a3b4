# One folder a kind of test; each adds its own. tests/run builds and runs them all through ctest.
#   unit      a module alone (cmocka)               label unit
#   scenario  one story on the simulator (cmocka)   label scenario
#   sim       seeded runs of both cores             label sim
#   model     small models of the rules, walked exhaustively   label model
#   planted   both cores with deliberate faults     label planted
#   failure   the N-th allocation, op or completion fails   label failure
#   crash     states that power cuts leave          label crash
#   system    real processes                        label system, and long where tests/run tells it without sanitizers
#   fuzz      libFuzzer targets and their corpora   label fuzz (corpora only, unless KHO_FUZZ)
find_package(PkgConfig REQUIRED)
pkg_check_modules(CMOCKA REQUIRED IMPORTED_TARGET cmocka)

# A test's own code takes up to six times as long to compile optimised, and saves nothing by it. Without
# optimisation gcc 12 misplaces what is aligned to 64 bytes on ASan's stack of returned frames: these
# files do without that stack, the cores keep it.
set(KHO_TEST_CODE -O0)
if(KHO_SANITIZE MATCHES address AND CMAKE_C_COMPILER_ID STREQUAL GNU)
  list(APPEND KHO_TEST_CODE --param=asan-use-after-return=0)
endif()
foreach(kind lib unit sim scenario failure crash system fuzz)
  add_subdirectory(${kind})
endforeach()
# What only computes, over millions of states or seeds, is no matter for a sanitizer.
if(NOT KHO_SANITIZE)
  add_subdirectory(model)
  add_subdirectory(mutation)
endif()
