# kho-models: the rules of the design as small models, walked through all of their states. Not
# built with sanitizers: it has millions of them to go through.
file(GLOB KHO_MODEL CONFIGURE_DEPENDS *.c)
add_executable(kho-models ${KHO_MODEL})
target_compile_options(kho-models PRIVATE -O2)
target_link_libraries(kho-models PRIVATE kho_flags_plain PkgConfig::XXHASH)

# With all clauses a model holds; without any one of them the walk finds a loss.
foreach(model register limits damage floors mapchange authority)
  add_test(NAME model.${model} COMMAND kho-models --model ${model})
  set_tests_properties(model.${model} PROPERTIES LABELS model TIMEOUT 600)
endforeach()
