# kho-models checks small models of the design rules by visiting all their states. It is built
# without sanitizers, because there are millions of states.
file(GLOB_RECURSE KHO_MODEL CONFIGURE_DEPENDS *.c)
add_executable(kho-models ${KHO_MODEL})
target_compile_options(kho-models PRIVATE -O2)
target_link_libraries(kho-models PRIVATE kho_flags_plain PkgConfig::XXHASH)

# A model must hold with all its clauses, and must be violated if any one of them is disabled.
foreach(model limits damage authority erasure erasure-groups erasure-ledger erasure-writer erasure-hold
    clocks map-time dates runs objects snapshots restarts locks relay)
  kho_cpu_limited_test(model.${model} model 600 kho-models --model ${model})
endforeach()
foreach(model commits watermarks mapchange ballots ballots-large disk-order rewrites
    erasure-segments rollback)
  kho_cpu_limited_test(model.${model} model-long 600 kho-models --model ${model})
endforeach()
# These take up to three minutes each, so they start first.
set_tests_properties(model.watermarks model.mapchange model.ballots-large PROPERTIES COST 100)
