# The C driver of the conformance suite. pytest builds the other languages' drivers (tests/README.md).
add_executable(conformance_driver c/driver.c)
target_link_libraries(conformance_driver PRIVATE kho_flags kho)

add_executable(exit_program c/exit_program.c)
target_link_libraries(exit_program PRIVATE kho_flags ${CMAKE_DL_LIBS})
