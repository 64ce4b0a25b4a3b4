# The simulator: both cores in virtual time. The scenarios also link kho_sim_lib.
kho_sources(KHO_SIM check workload privacy load cluster net disk)
add_library(kho_sim_lib STATIC ${CMAKE_CURRENT_SOURCE_DIR}/sim.c ${KHO_SIM})
target_link_libraries(kho_sim_lib PRIVATE kho_flags PUBLIC kho_node_core kho_admin_core kho_test_medium)

add_subdirectory(hunt)
add_subdirectory(goodput)

# Two runs of the same seed must have the same hash.
kho_cpu_limited_test(sim.replay sim 900 kho-sim --replay 7)
# A seed takes a few seconds. The quick tier runs only three.
kho_cpu_limited_test(sim.seeds sim 900 kho-sim --seeds 1..16 --jobs 2)
kho_cpu_limited_test(sim.few-seeds sim 900 kho-sim --seeds 31..33 --jobs 1)
set_tests_properties(sim.replay sim.seeds sim.few-seeds PROPERTIES COST 50)
set_tests_properties(sim.seeds PROPERTIES PROCESSORS 2)
