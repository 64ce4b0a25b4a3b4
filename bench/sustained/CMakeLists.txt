# The programs of `bench/jobs sustained`. They are not installed.

# What the load shares with peers/rocksdb_load.c. It links the shared libkho, so that it can run with the library of
# another build.
add_library(sustained_common OBJECT choice.c records.c report.c run.c)
target_link_libraries(sustained_common PRIVATE kho_flags PUBLIC kho kho_bench_lib PkgConfig::UV)

add_executable(sustained_load main.c consumer.c scan.c worker.c)
target_link_libraries(sustained_load PRIVATE kho_flags sustained_common)
# Some linkers write RPATH by default, which would take precedence over LD_LIBRARY_PATH.
target_link_options(sustained_load PRIVATE LINKER:--enable-new-dtags)

# The nodes preload this library. It has no sanitizers, because their runtime must be loaded first.
add_library(small_disk SHARED small_disk.c)
target_link_libraries(small_disk PRIVATE kho_flags_plain)
