# kho-failures makes the N-th allocation, op or completion of a story fail, once or forever.
#
# It links copies of the cores in which the allocation functions are renamed (see inject/heap.c), so
# allocations of the story and its harness never fail. The simulator and the rigs are linked as object
# files, because their libraries would pull in the unmodified cores. The linker's --wrap option puts
# the hooks of inject/*_hooks.c between the harness and the cores.
function(kho_failing_archive target side)
  set(renames "")
  foreach(call malloc calloc realloc free posix_memalign strdup)
    list(APPEND renames --redefine-sym ${call}=failing_${side}_${call})
  endforeach()
  set(copy ${CMAKE_CURRENT_BINARY_DIR}/lib${target}_failing.a)
  add_custom_command(OUTPUT ${copy}
    COMMAND ${CMAKE_OBJCOPY} ${renames} $<TARGET_FILE:${target}> ${copy}
    DEPENDS ${target} VERBATIM)
  add_custom_target(${target}_renamed DEPENDS ${copy})
  add_library(${target}_failing STATIC IMPORTED)
  set_target_properties(${target}_failing PROPERTIES IMPORTED_LOCATION ${copy})
  add_dependencies(${target}_failing ${target}_renamed)
endfunction()
kho_failing_archive(kho_node_core node)
kho_failing_archive(kho_client_core client)
kho_failing_archive(kho_admin_core client)
kho_failing_archive(kho_ops client)
kho_failing_archive(kho_node_driver node)
kho_failing_archive(kho_admin client)

file(GLOB_RECURSE KHO_FAILURES CONFIGURE_DEPENDS *.c)

# One story calls the main() of kho-node.
set_source_files_properties(${PROJECT_SOURCE_DIR}/node/daemon/main.c PROPERTIES
  COMPILE_OPTIONS "-Dmain=kho_node_main;-Wno-missing-prototypes")
add_executable(kho-failures ${PROJECT_SOURCE_DIR}/node/daemon/main.c ${KHO_FAILURES}
  $<TARGET_OBJECTS:kho_sim_lib> $<TARGET_OBJECTS:kho_test_lib>)
target_compile_definitions(kho-failures PRIVATE KHO_SOURCE="${PROJECT_SOURCE_DIR}")
foreach(call shard_create shard_destroy shard_start shard_accepted shard_received
    shard_disconnected shard_completed shard_tick shard_step_end shard_stop shard_map_set
    shard_map_propagated vdisk_create vdisk_submit vnet_create vnet_node_op vnet_client_op
    memory_disk_execute)
  target_link_options(kho-failures PRIVATE LINKER:--wrap=${call})
endforeach()
target_link_libraries(kho-failures PRIVATE kho_flags kho_admin_failing kho_node_driver_failing
  kho_node_core_failing kho_admin_core_failing kho_client_core_failing kho_security kho_test_medium
  kho_ops_failing PkgConfig::UTF8PROC PkgConfig::JANSSON PkgConfig::UV PkgConfig::URING kho_program
  PkgConfig::LZ4 PkgConfig::ZSTD PkgConfig::XXHASH Threads::Threads ${CMAKE_DL_LIBS})

# The stride limits the run time; the default, --stride 1, tries every N. failure.sites makes every
# allocation site fail. It runs in the release build, where processes start faster.
add_test(NAME failure.stories COMMAND kho-failures --stride 331)
# COST starts the longest tests first, so that none runs alone at the end.
set_tests_properties(failure.stories PROPERTIES LABELS failure TIMEOUT 900 COST 200)
# Runs with real nodes mostly wait, so use more jobs than there are cores.
add_test(NAME failure.sites COMMAND kho-failures --sites --stride 67 --jobs 4)
set_tests_properties(failure.sites PROPERTIES LABELS sites PROCESSORS 2 TIMEOUT 1800)
