# kho-planted: both cores once more, with the deliberate faults of kho/planted.h compiled in, and the
# simulator over them. Not built with sanitizers: it is speed that finds bugs here.
function(planted_library name core)
  get_target_property(files ${core} SOURCES)
  add_library(${name} STATIC ${files})
  target_compile_definitions(${name} PUBLIC KHO_WITH_PLANTED)
  target_compile_options(${name} PRIVATE -O2)
  target_link_libraries(${name} PRIVATE kho_flags_plain PUBLIC PkgConfig::LZ4 PkgConfig::XXHASH)
endfunction()

planted_library(kho_planted_node kho_node_core)
planted_library(kho_planted_client kho_client_core)
planted_library(kho_planted_sim kho_sim_lib)
target_link_libraries(kho_planted_sim PUBLIC kho_planted_node kho_planted_client)

add_executable(kho-planted main.c hunt.c)
target_compile_options(kho-planted PRIVATE -O2)
target_link_libraries(kho-planted PRIVATE kho_flags_plain kho_planted_sim)

# Every bug is found, first by the seed that is known to find it; without a bug, nothing is.
add_test(NAME planted.found COMMAND kho-planted --known --jobs 2)
# What ships has none of it.
add_test(NAME planted.absent COMMAND ${CMAKE_CURRENT_SOURCE_DIR}/absent
  $<TARGET_FILE:kho_node_core> $<TARGET_FILE:kho_client_core>
  --there $<TARGET_FILE:kho_planted_node> $<TARGET_FILE:kho_planted_client>)
# The default test run tries one mutation in each core.
foreach(name commit_not_synced read_quorum_one)
  add_test(NAME planted.${name} COMMAND kho-planted --known --bug ${name} --control 2)
  set_tests_properties(planted.${name} PROPERTIES LABELS mutation TIMEOUT 900)
endforeach()
set_tests_properties(planted.absent PROPERTIES LABELS mutation)
set_tests_properties(planted.found PROPERTIES LABELS "mutation;long" TIMEOUT 900)
