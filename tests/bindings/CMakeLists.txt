# The tests of the clients in all languages (README.md). They are system tests, and use that harness.
find_package(Python3 3.11 COMPONENTS Interpreter)
if(NOT Python3_FOUND)
  message(WARNING "no python3 of version 3.11 or later: the tests of the bindings are skipped")
  return()
endif()
add_executable(conformance_driver c/driver.c)
target_link_libraries(conformance_driver PRIVATE kho_flags kho)

set(KHO_BINDINGS_SECONDS 400) # the harness fails a test shortly before this timeout
set(KHO_BINDINGS_ENVIRONMENT KHO_LIBRARY=${CMAKE_LIBRARY_OUTPUT_DIRECTORY}/libkho.so.1
  KHO_BINDINGS_BUILD=${CMAKE_BINARY_DIR}/bindings)
set(KHO_HARNESS_ENVIRONMENT KHO_TEST_SECONDS=${KHO_BINDINGS_SECONDS}
  PYTHONPATH=${PROJECT_SOURCE_DIR}/tests/system/lib)

# Adds a test that runs `script` with the remaining arguments, after `languages` have been built.
function(kho_bindings_test name labels languages script)
  add_test(NAME ${name} COMMAND ${Python3_EXECUTABLE} -B ${CMAKE_CURRENT_SOURCE_DIR}/${script}
    ${CMAKE_RUNTIME_OUTPUT_DIRECTORY} ${ARGN})
  set_tests_properties(${name} PROPERTIES LABELS "system;${labels}" TIMEOUT ${KHO_BINDINGS_SECONDS}
    FIXTURES_REQUIRED "${languages}"
    ENVIRONMENT "${KHO_BINDINGS_ENVIRONMENT};${KHO_HARNESS_ENVIRONMENT}")
endfunction()

# Other runtimes cannot load a library with sanitizers, so instrumented builds test only C.
if(KHO_SANITIZE OR KHO_FUZZ OR KHO_COVERAGE)
  kho_bindings_test(system.conformance_test "" "" conformance_test.py --drivers c,c)
  return()
endif()

set(KHO_LANGUAGES python go java)
foreach(language ${KHO_LANGUAGES})
  add_test(NAME bindings.${language}.build COMMAND ${CMAKE_CURRENT_SOURCE_DIR}/${language}/run build)
  set_tests_properties(bindings.${language}.build PROPERTIES LABELS "system;basic;bindings" COST 100
    TIMEOUT ${KHO_BINDINGS_SECONDS} FIXTURES_SETUP ${language}
    ENVIRONMENT "${KHO_BINDINGS_ENVIRONMENT}")
  kho_bindings_test(bindings.${language}.usage "basic;bindings" ${language} usage_test.py
    --language ${language})
  kho_bindings_test(bindings.${language}.leaks "long;bindings" ${language} leak_test.py
    --language ${language})
endforeach()
kho_bindings_test(bindings.conformance "basic;bindings" "${KHO_LANGUAGES}" conformance_test.py)
kho_bindings_test(bindings.python.readme "basic;bindings" python readme_test.py)
kho_bindings_test(bindings.wrong_driver "long;bindings" "" wrong_driver_test.py)
set_tests_properties(bindings.conformance PROPERTIES COST 60)
