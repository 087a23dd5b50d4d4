/* Where client/keeper reaches for the clock, a thread or the node, it gets the simulator's: the
 * same functions under other names. CMakeLists.txt puts this before the first line of each file of
 * the simulator, and of the keeper's files, which it compiles a second time. */
#ifndef TESTS_SIM_KEEPER_SEAMS_H_
#define TESTS_SIM_KEEPER_SEAMS_H_

/* --- defined by threads.c */
#define clock_gettime          sim_clock_gettime
#define io_system              sim_io_system
#define pthread_cond_broadcast sim_pthread_cond_broadcast
#define pthread_cond_timedwait sim_pthread_cond_timedwait
#define pthread_cond_wait      sim_pthread_cond_wait
#define pthread_join           sim_pthread_join
#define pthread_mutex_lock     sim_pthread_mutex_lock
#define sleeper_alarm          sim_sleeper_alarm
#define sleeper_deinit         sim_sleeper_deinit
#define sleeper_init           sim_sleeper_init
#define sleeper_thread         sim_sleeper_thread
#define sleeper_wait           sim_sleeper_wait
#define sleeper_wake           sim_sleeper_wake
#define tenure_now_ns          sim_tenure_now_ns

/* --- defined by calls.c */
#define pipeline_run         sim_pipeline_run
#define tenure_acquire       sim_tenure_acquire
#define tenure_claim         sim_tenure_claim
#define tenure_claim_permits sim_tenure_claim_permits
#define tenure_heartbeat     sim_tenure_heartbeat
#define tenure_release       sim_tenure_release
#define tenure_take_permits  sim_tenure_take_permits
#define tenure_watch_create  sim_tenure_watch_create
#define tenure_watch_destroy sim_tenure_watch_destroy
#define tenure_watch_next    sim_tenure_watch_next

#endif
