# The load generators for the other systems in bench/compare. Only the target compare_loads builds
# them, so a normal build does not need their libraries. A generator whose library is missing is
# skipped.
pkg_check_modules(NGHTTP2 QUIET IMPORTED_TARGET libnghttp2)

add_custom_target(compare_loads)
add_library(kho_peer STATIC EXCLUDE_FROM_ALL peer.c)
target_link_libraries(kho_peer PRIVATE kho_flags PUBLIC kho_bench_lib Threads::Threads)

function(kho_peer_load name library)
  add_executable(${name} EXCLUDE_FROM_ALL ${name}.c ${ARGN})
  target_link_libraries(${name} PRIVATE kho_flags kho_peer ${library})
  add_dependencies(compare_loads ${name})
endfunction()
kho_peer_load(dump_records "")
kho_peer_load(redis_load "" conn.c)
kho_peer_load(s3_load kho_ops)
if(NGHTTP2_FOUND)
  kho_peer_load(etcd_load PkgConfig::NGHTTP2 conn.c)
endif()

# The report needs this program even if nothing is measured.
add_executable(bar_chart bar_chart.c)
target_link_libraries(bar_chart PRIVATE kho_flags kho_bench_lib)
