/* Parts of messages by which a client chooses its advice. The code that writes such a message and
 * the code that searches it both take the words from here.
 *
 * A client may talk to a node of another release, so rewording a node's phrase costs that pair its
 * advice. */
#ifndef FSM_BASE_PHRASES_H_
#define FSM_BASE_PHRASES_H_

/* A node writes these. */
#define PHRASE_EPHEMERAL_NO_ADMIN "an ephemeral node takes no"
#define PHRASE_LACKS_ROLE         " lacks the role "
#define PHRASE_NAMESPACE          " namespace"
#define PHRASE_NO_CLUSTER         "node belongs to no cluster"
#define PHRASE_ONLY_FOR_ROOT      "only for root"
#define PHRASE_PRINCIPAL          "principal "
#define PHRASE_REVOKED            "was revoked"
#define PHRASE_TRANSFER_FIRST     "transfer leadership first"

/* The C library writes these. */
#define PHRASE_HINT              "; hint: " /* see tenure_failure.message */
#define PHRASE_NO_CLUSTER_YET    "in no cluster yet"
#define PHRASE_NO_NODE_ANSWERS   "no node answers"
#define PHRASE_NO_SOCKET         "no such socket"
#define PHRASE_NOT_A_SOCKET      "not a socket"
#define PHRASE_OTHER_CLUSTER     "it is of another cluster"
#define PHRASE_SOCKET_PERMISSION "no permission to open the socket"

/* Begins the last sentence of a warning, which only some callers may see. */
#define PHRASE_LARGEST_NAMESPACES " Largest namespaces: "

#endif
