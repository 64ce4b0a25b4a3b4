# The programs that drive other systems. A normal build leaves them out.
add_executable(dump_records EXCLUDE_FROM_ALL dump_records.c)
target_link_libraries(dump_records PRIVATE kho_flags kho_bench_lib)

kho_sources(PEER_GENERATOR generator)
add_library(peer_generator STATIC EXCLUDE_FROM_ALL ${PEER_GENERATOR})
target_link_libraries(peer_generator PRIVATE kho_flags PUBLIC kho_bench_lib PkgConfig::OPENSSL Threads::Threads)

add_executable(s3_load EXCLUDE_FROM_ALL s3_load.c)
target_link_libraries(s3_load PRIVATE kho_flags peer_generator kho_ops)

# Pipelines need version 14 of libpq.
pkg_check_modules(PQ QUIET IMPORTED_TARGET libpq>=14)
if(PQ_FOUND)
  kho_sources(POSTGRESQL_LOAD postgresql)
  add_executable(postgresql_load EXCLUDE_FROM_ALL ${POSTGRESQL_LOAD})
  target_link_libraries(postgresql_load PRIVATE kho_flags peer_generator PkgConfig::PQ)
endif()

pkg_check_modules(HIREDIS QUIET IMPORTED_TARGET hiredis)
if(HIREDIS_FOUND)
  kho_sources(VALKEY_LOAD valkey)
  add_executable(valkey_load EXCLUDE_FROM_ALL ${VALKEY_LOAD})
  target_link_libraries(valkey_load PRIVATE kho_flags peer_generator PkgConfig::HIREDIS)
endif()

# The load of `bench/jobs sustained-rocksdb`. Its options need version 7 of RocksDB.
pkg_check_modules(ROCKSDB QUIET IMPORTED_TARGET rocksdb>=7)
if(ROCKSDB_FOUND)
  add_executable(rocksdb_load EXCLUDE_FROM_ALL rocksdb_load.c)
  target_compile_definitions(rocksdb_load PRIVATE ROCKSDB_VERSION="${ROCKSDB_VERSION}")
  target_link_libraries(rocksdb_load PRIVATE kho_flags sustained_common PkgConfig::ROCKSDB)
endif()
