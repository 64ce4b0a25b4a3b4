# kho-mutations: the simulator with a second build of both cores, which contains the deliberate bugs
# of base/mutation.h. It is built without sanitizers, because a faster run tries more seeds.
function(mutation_library name core)
  get_target_property(files ${core} SOURCES)
  add_library(${name} STATIC ${files})
  target_compile_definitions(${name} PUBLIC KHO_WITH_MUTATIONS)
  target_compile_options(${name} PRIVATE -O2)
  target_link_libraries(${name} PRIVATE kho_flags_plain PUBLIC PkgConfig::LZ4 PkgConfig::XXHASH)
endfunction()

mutation_library(kho_mutation_node kho_node_core)
mutation_library(kho_mutation_client kho_client_core)
mutation_library(kho_mutation_sim kho_sim_lib)
target_link_libraries(kho_mutation_sim PUBLIC kho_mutation_node kho_mutation_client)

add_executable(kho-mutations main.c hunt.c)
target_compile_options(kho-mutations PRIVATE -O2)
target_link_libraries(kho-mutations PRIVATE kho_flags_plain kho_mutation_sim)

# Every mutation must be detected (its known seed is tried first), and unmutated runs must pass.
add_test(NAME mutation.found COMMAND kho-mutations --known --jobs 2)
# The libraries that ship must contain no mutation.
add_test(NAME mutation.absent COMMAND ${CMAKE_CURRENT_SOURCE_DIR}/absent
  $<TARGET_FILE:kho_node_core> $<TARGET_FILE:kho_client_core>
  --there $<TARGET_FILE:kho_mutation_node> $<TARGET_FILE:kho_mutation_client>)
# The default test run tries one mutation in each core.
foreach(name commit_not_synced read_quorum_one)
  add_test(NAME mutation.${name} COMMAND kho-mutations --known --bug ${name} --control 2)
  set_tests_properties(mutation.${name} PROPERTIES LABELS mutation TIMEOUT 900)
endforeach()
set_tests_properties(mutation.absent PROPERTIES LABELS mutation)
set_tests_properties(mutation.found PROPERTIES LABELS "mutation;long" TIMEOUT 900)
