/* Tells --check-config about the node that runs on a data directory. An address that it has open is
 * no obstacle to a restart, and it may have groups that the check lacks. These calls block, and
 * change no file. */
#ifndef NODE_SERVER_RUNNING_NODE_H_
#define NODE_SERVER_RUNNING_NODE_H_

enum listener_owner {
    LISTENER_OWNER_NODE,    /* the running node, which frees the address when it stops */
    LISTENER_OWNER_OTHER,   /* another process */
    LISTENER_OWNER_UNKNOWN, /* this process cannot see what the node has open */
};

/* Returns who is in the way of a listener at `address`, which is IP:PORT or the path of a unix
 * socket. Call it after the address was found in use and the directory locked. With `has_udp`, the
 * port is needed for UDP as well as TCP. */
enum listener_owner running_node_find_owner(const char *dir, const char *address, bool has_udp);

/* Returns true if the node is in a group that this process is not in, as under systemd's
 * SupplementaryGroups=, or if this process cannot tell. Call it after the directory was found
 * locked. */
bool running_node_may_have_more_groups(const char *dir);

#endif
