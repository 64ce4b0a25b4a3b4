# kho-failures: the N-th allocation, op or completion of a story fails, once or for ever.
#
# The cores are linked as copies in which each call of the heap has another name (inject/heap.c), so that
# what a story and its harness allocate never fails. Of the simulator and the rig only the objects are
# linked, since their libraries bring the cores as they are. The linker puts our hands between the
# harness and the cores where ops and calls pass (inject/*_hooks.c).
function(kho_failing_archive target room)
  set(renames "")
  foreach(call malloc calloc realloc free posix_memalign strdup)
    list(APPEND renames --redefine-sym ${call}=failing_${room}_${call})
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
kho_failing_archive(kho_cli_formats client)
kho_failing_archive(kho_node_driver node)
kho_failing_archive(kho_static client)

file(GLOB_RECURSE KHO_FAILURES CONFIGURE_DEPENDS *.c)

# The node's program is called by a story.
set_source_files_properties(${PROJECT_SOURCE_DIR}/node/daemon/main.c PROPERTIES
  COMPILE_OPTIONS "-Dmain=kho_node_main;-Wno-missing-prototypes")
add_executable(kho-failures ${PROJECT_SOURCE_DIR}/node/daemon/main.c ${KHO_FAILURES}
  $<TARGET_OBJECTS:kho_sim_lib> $<TARGET_OBJECTS:kho_test_lib>)
target_compile_definitions(kho-failures PRIVATE KHO_SOURCE="${PROJECT_SOURCE_DIR}")
foreach(call shard_create shard_destroy shard_start shard_accepted shard_received
    shard_disconnected shard_completed shard_tick shard_turn_end shard_stop shard_map_set
    shard_map_spread vdisk_create vdisk_submit vnet_create vnet_node_op vnet_client_op
    memory_disk_execute)
  target_link_options(kho-failures PRIVATE LINKER:--wrap=${call})
endforeach()
target_link_libraries(kho-failures PRIVATE kho_flags kho_static_failing kho_node_driver_failing
  kho_node_core_failing kho_client_core_failing
  kho_cli_formats_failing PkgConfig::CURL PkgConfig::JANSSON PkgConfig::UV PkgConfig::URING PkgConfig::INIH
  PkgConfig::LZ4 PkgConfig::XXHASH Threads::Threads)

# A fixed stride keeps the run within its share; --stride 1, the default, tries each N. Each place
# that allocates fails in the release build, whose processes are quicker begun.
add_test(NAME failure.stories COMMAND kho-failures --stride 331)
# The longest begin first, so that none runs alone at the end.
set_tests_properties(failure.stories PROPERTIES LABELS failure TIMEOUT 900 COST 200)
# Runs of real nodes mostly wait: more of them than there are cores.
add_test(NAME failure.places COMMAND kho-failures --places --stride 67 --jobs 4)
set_tests_properties(failure.places PROPERTIES LABELS places PROCESSORS 2 TIMEOUT 1800)
