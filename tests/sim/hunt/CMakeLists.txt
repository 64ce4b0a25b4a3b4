# kho-sim: runs one seed or a range of seeds, and reports the results.
add_library(kho_sim_hunt STATIC counts.c events.c frames.c hunt.c reduce.c run.c)
target_link_libraries(kho_sim_hunt PRIVATE kho_flags PUBLIC kho_sim_lib kho_report)

add_executable(kho-sim main.c)
target_link_libraries(kho-sim PRIVATE kho_flags kho_sim_hunt)
