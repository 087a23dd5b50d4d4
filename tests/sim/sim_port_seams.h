/* More seams like those of sim_seams.h, for the two files by which front ends keep calls in order:
 * node/api/json/json_order.c and node/api/resp/hang_up.c. sim_ports.c defines them. */
#ifndef TESTS_SIM_SIM_PORT_SEAMS_H_
#define TESTS_SIM_SIM_PORT_SEAMS_H_

#include "tests/sim/sim_seams.h"

#define conn_stream                sim_conn_stream
#define getsockopt                 sim_getsockopt
#define http_client_fd             sim_http_client_fd
#define http_connection_note       sim_http_connection_note
#define http_is_caught_up          sim_http_is_caught_up
#define http_tls_has_ended         sim_http_tls_has_ended
#define json_call_end              sim_json_call_end
#define json_call_leave_dispatcher sim_json_call_leave_dispatcher
#define json_call_submit           sim_json_call_submit
#define setsockopt                 sim_setsockopt
#define uv_fileno                  sim_uv_fileno

#endif
