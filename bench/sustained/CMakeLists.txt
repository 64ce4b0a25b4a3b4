# The programs of `bench/jobs sustained`. They are not installed.

# The load links the shared libkho, so that it can run with the library of another build.
add_executable(sustained_load main.c choice.c consumer.c records.c report.c run.c scan.c worker.c)
target_link_libraries(sustained_load PRIVATE kho_flags kho kho_bench_lib PkgConfig::UV)

# The nodes preload this library. It has no sanitizers, because their runtime must be loaded first.
add_library(small_disk SHARED small_disk.c)
target_link_libraries(small_disk PRIVATE kho_flags_plain)
