# Each fuzz_NAME.c is a fuzz target, and the file `targets` has its settings. In an ordinary test run,
# a target replays its seeds, the inputs in NAME/, and a bounded number of mutations of both
# (lib/replay.c). With KHO_FUZZ (clang), it is a libFuzzer program that tests/fuzz/run builds and runs.
#
# In NAME/, the inputs real-* were recorded from a real cluster by tests/fuzz/record, and the inputs
# found-* once revealed a defect. The others were found by fuzzing and kept by tests/fuzz/run --merge.
file(STRINGS targets KHO_FUZZ_TARGETS REGEX "^[a-z]")
# The harness code of these targets is not instrumented. Its comparisons do not guide the fuzzer, and
# tracing them would take a third of the run time.
set(KHO_FUZZ_UNTRACED audit serve client recover encrypted)
set_property(DIRECTORY APPEND PROPERTY CMAKE_CONFIGURE_DEPENDS targets)
foreach(line ${KHO_FUZZ_TARGETS})
  string(REGEX REPLACE " +" ";" fields "${line}")
  list(GET fields 0 name)
  list(GET fields 2 mutations)
  set(inputs)
  if(IS_DIRECTORY ${CMAKE_CURRENT_SOURCE_DIR}/${name})
    set(inputs ${CMAKE_CURRENT_SOURCE_DIR}/${name})
  endif()
  set(source fuzz_${name}.c)
  if(name STREQUAL encrypted)
    set(source fuzz_recover.c)
  endif()
  if(KHO_FUZZ)
    add_executable(fuzz_${name} ${source} lib/seeds.c)
    if(NOT name IN_LIST KHO_FUZZ_UNTRACED)
      target_compile_options(fuzz_${name} PRIVATE -fsanitize=fuzzer-no-link)
    endif()
    target_link_options(fuzz_${name} PRIVATE -fsanitize=fuzzer)
  else()
    add_executable(fuzz_${name} ${source} lib/replay.c)
    kho_cpu_limited_test(fuzz.${name} fuzz 120 fuzz_${name} ${mutations} ${inputs})
  endif()
  target_link_libraries(fuzz_${name} PRIVATE kho_flags kho_test_lib kho_node_core kho_admin_core
    kho_bench_lib kho_ops kho_node_driver PkgConfig::CMOCKA)
  if(name MATCHES "^s3_")
    target_link_libraries(fuzz_${name} PRIVATE kho_s3)
  endif()
  list(APPEND KHO_FUZZ_PROGRAMS fuzz_${name})
endforeach()
target_link_libraries(fuzz_archive PRIVATE kho_test_archive)
target_link_libraries(fuzz_relay_message PRIVATE kho_test_driver)
target_link_libraries(fuzz_policy PRIVATE kho_commands)
target_link_options(fuzz_journal PRIVATE LINKER:--wrap=remote_call)
target_compile_definitions(fuzz_encrypted PRIVATE ENCRYPTED=true)
target_sources(fuzz_recover PRIVATE lib/recover_image.c)
target_sources(fuzz_encrypted PRIVATE lib/recover_image.c)
# These targets reuse large allocations between starts of a store or of an audit log.
foreach(name recover encrypted audit)
  target_sources(fuzz_${name} PRIVATE lib/pool.c)
  target_link_options(fuzz_${name} PRIVATE LINKER:--wrap=env_allocate LINKER:--wrap=env_release)
endforeach()
add_custom_target(fuzzers DEPENDS ${KHO_FUZZ_PROGRAMS})
