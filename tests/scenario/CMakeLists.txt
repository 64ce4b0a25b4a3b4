# Each *_test.c is a cmocka program: a few scripted scenarios that run on the simulator.
add_library(kho_story STATIC ${CMAKE_CURRENT_SOURCE_DIR}/lib/story.c)
target_link_libraries(kho_story PRIVATE kho_flags kho_sim_lib PkgConfig::CMOCKA)
target_compile_options(kho_story PRIVATE ${KHO_TEST_CODE})

file(GLOB_RECURSE KHO_SCENARIOS RELATIVE ${CMAKE_CURRENT_SOURCE_DIR} CONFIGURE_DEPENDS *_test.c)
foreach(source ${KHO_SCENARIOS})
  get_filename_component(name ${source} NAME_WE)
  add_executable(scenario_${name} ${source})
  target_link_libraries(scenario_${name} PRIVATE kho_flags kho_story kho_sim_lib PkgConfig::CMOCKA)
  target_compile_options(scenario_${name} PRIVATE ${KHO_TEST_CODE})
  kho_cpu_limited_test(scenario.${name} scenario 120 scenario_${name})
endforeach()

# These scenarios drive a store or an audit log on an in-memory disk instead.
foreach(name cached_store cold_store compression_leak encrypted_store erased_store zeros_store)
  target_sources(scenario_${name}_test PRIVATE ${PROJECT_SOURCE_DIR}/tests/lib/node/store_rig.c
    ${PROJECT_SOURCE_DIR}/tests/lib/node/memory_disk.c)
endforeach()
target_sources(scenario_audit_log_test PRIVATE ${PROJECT_SOURCE_DIR}/tests/lib/node/memory_disk.c)
