/* Where the product reaches for a loop, links, files, a socket or the wall clock, it gets the
 * simulator's: the same functions under other names.
 *
 * CMakeLists.txt has the files of node/ that keep a node among others compiled a second time, with
 * this before their first line. Nothing in them changes; headers declare the new names with the old
 * prototypes, and sim_seams.c defines them. What the files themselves define is renamed as well, so
 * that a test may link both. */
#ifndef TESTS_SIM_SIM_SEAMS_H_
#define TESTS_SIM_SIM_SEAMS_H_

/* --- defined by sim_machine.c */
#define clock_gettime     sim_clock_gettime
#define getrandom         sim_getrandom
#define node_wall_known_s sim_node_wall_known_s
#define node_wall_s       sim_node_wall_s

/* --- defined by sim_seams.c */
#define link_stats             sim_link_stats
#define links_add_peer         sim_links_add_peer
#define links_add_seed         sim_links_add_seed
#define links_address          sim_links_address
#define links_answer           sim_links_answer
#define links_ask_to_join      sim_links_ask_to_join
#define links_clear_seeds      sim_links_clear_seeds
#define links_peer_address     sim_links_peer_address
#define links_peer_one_way     sim_links_peer_one_way
#define links_peer_sealed      sim_links_peer_sealed
#define links_peer_up          sim_links_peer_up
#define links_remove_peer      sim_links_remove_peer
#define links_set_self         sim_links_set_self
#define links_set_tls          sim_links_set_tls
#define links_transport        sim_links_transport
#define log_write              sim_log_write
#define loop_now_ns            sim_loop_now_ns
#define loop_refresh_ns        sim_loop_refresh_ns
#define loop_timer_create      sim_loop_timer_create
#define loop_timer_destroy     sim_loop_timer_destroy
#define loop_timer_set         sim_loop_timer_set
#define loop_uv                sim_loop_uv
#define close_on_fork_add_handle   sim_close_on_fork_add_handle
#define close_on_fork_close_handle sim_close_on_fork_close_handle
#define atomic_file_create         sim_atomic_file_create
#define atomic_file_read           sim_atomic_file_read
#define atomic_file_replace        sim_atomic_file_replace
#define atomic_file_write          sim_atomic_file_write
#define uv_udp_bind            sim_uv_udp_bind
#define uv_udp_init            sim_uv_udp_init
#define uv_udp_recv_start      sim_uv_udp_recv_start
#define uv_udp_try_send        sim_uv_udp_try_send

/* --- defined by sim_glue.c, in the place of other files of node/ */
#define node_add_seed    sim_node_add_seed
#define node_doubt_names sim_node_doubt_names
#define node_has_name    sim_node_has_name
#define node_stop        sim_node_stop
#define node_tell_stall  sim_node_tell_stall

/* --- defined by the files themselves */
#define gossip_begin            sim_gossip_begin
#define gossip_close            sim_gossip_close
#define gossip_know             sim_gossip_know
#define gossip_link             sim_gossip_link
#define gossip_open             sim_gossip_open
#define gossip_read_table       sim_gossip_read_table
#define gossip_set_about        sim_gossip_set_about
#define gossip_set_identity     sim_gossip_set_identity
#define gossip_set_keys         sim_gossip_set_keys
#define gossip_stats            sim_gossip_stats
#define gossip_swim             sim_gossip_swim
#define gossip_write_table      sim_gossip_write_table
#define node_add_token_seeds    sim_node_add_token_seeds
#define node_announce_self      sim_node_announce_self
#define node_answer_founders    sim_node_answer_founders
#define node_ask_to_be_admitted sim_node_ask_to_be_admitted
#define node_await_token        sim_node_await_token
#define node_certificate_left_s sim_node_certificate_left_s
#define node_check_join         sim_node_check_join
#define node_check_membership   sim_node_check_membership
#define node_cluster_is_full    sim_node_cluster_is_full
#define node_configuration      sim_node_configuration
#define node_count_start        sim_node_count_start
#define node_end_founders       sim_node_end_founders
#define node_end_guests         sim_node_end_guests
#define node_end_rotations      sim_node_end_rotations
#define node_found_trust        sim_node_found_trust
#define node_gossip_begin       sim_node_gossip_begin
#define node_gossip_compare     sim_node_gossip_compare
#define node_gossip_describe    sim_node_gossip_describe
#define node_gossip_exchange    sim_node_gossip_exchange
#define node_gossip_key         sim_node_gossip_key
#define node_gossip_link        sim_node_gossip_link
#define node_gossip_may_join    sim_node_gossip_may_join
#define node_gossip_open        sim_node_gossip_open
#define node_gossip_receive     sim_node_gossip_receive
#define node_gossip_set_keys    sim_node_gossip_set_keys
#define node_gossip_upkeep      sim_node_gossip_upkeep
#define node_hear_wish          sim_node_hear_wish
#define node_is_member          sim_node_is_member
#define node_join_by            sim_node_join_by
#define node_join_token         sim_node_join_token
#define node_knows_time         sim_node_knows_time
#define node_lacks_certificate  sim_node_lacks_certificate
#define node_learn_peer         sim_node_learn_peer
#define node_link_callbacks     sim_node_link_callbacks
#define node_make_room          sim_node_make_room
#define node_note_founding      sim_node_note_founding
#define node_note_rotations     sim_node_note_rotations
#define node_on_join            sim_node_on_join
#define node_on_joined          sim_node_on_joined
#define node_on_trust           sim_node_on_trust
#define node_on_trust_ask       sim_node_on_trust_ask
#define node_open_join          sim_node_open_join
#define node_open_trust         sim_node_open_trust
#define node_order              sim_node_order
#define node_path               sim_node_path
#define node_read_membership    sim_node_read_membership
#define node_read_peers         sim_node_read_peers
#define node_rotate             sim_node_rotate
#define node_rotate_authority   sim_node_rotate_authority
#define node_rotate_keys        sim_node_rotate_keys
#define node_save_membership    sim_node_save_membership
#define node_save_peers         sim_node_save_peers
#define node_save_trust_now     sim_node_save_trust_now
#define node_see_format         sim_node_see_format
#define node_see_members        sim_node_see_members
#define node_seek_members       sim_node_seek_members
#define node_service_node       sim_node_service_node
#define node_spread_trust       sim_node_spread_trust
#define node_stamp_s            sim_node_stamp_s
#define node_tell               sim_node_tell
#define node_tell_again         sim_node_tell_again
#define node_tell_full          sim_node_tell_full
#define node_tell_peers         sim_node_tell_peers
#define node_tell_peers_to      sim_node_tell_peers_to
#define node_tell_unanswered    sim_node_tell_unanswered
#define node_tend_trust         sim_node_tend_trust
#define node_use_trust          sim_node_use_trust
#define node_why_refused        sim_node_why_refused

#endif
