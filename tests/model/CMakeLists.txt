# The state machine as a program; the model in Python and the contract's cells drive it.
add_executable(fsm_driver driver.c ../../node/dispatch/reestablish_gate.c)
target_link_libraries(fsm_driver PRIVATE fsm)
