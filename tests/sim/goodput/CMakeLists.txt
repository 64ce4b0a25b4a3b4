# kho-goodput: measures the goodput of a simulated cluster during an overload, and its recovery.
add_executable(kho-goodput main.c)
target_link_libraries(kho-goodput PRIVATE kho_flags kho_sim_lib)
