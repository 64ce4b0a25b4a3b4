/* cause.h: why a node does not serve the client, as an error code and as text for people. */
#ifndef KHO_CLIENT_LIB_RPC_CAUSE_H
#define KHO_CLIENT_LIB_RPC_CAUSE_H

#include <internal/base/release.h>

#include "client/lib/rpc/types.h"

/* Returns the error that explains why the session is not up. The result is never 0. */
int session_down_cause(const struct session *session);
/* Returns why the session cannot serve records now: it is not up, or the node refuses our epoch.
 * Returns 0 if it can. */
int session_cause(const struct client *client, const struct session *session);
/* Returns why some session of the endpoint is unavailable (session_unavailable()), or 0. */
int endpoint_unavailable_cause(const struct client *client, const struct endpoint *endpoint);
/* Returns true if some session of the endpoint is up, and its peer is the node of the map. */
bool endpoint_connected(const struct endpoint *endpoint);

/* Returns a static description of an error at one peer. Any remedy follows a semicolon. */
const char *cause_sentence(int cause);
/* Does the same for a node of `series`, and names both releases if they are the cause. */
const char *cause_describe(int cause, uint16_t series, struct mismatch_text *text);
/* Returns the series of a node whose release does not match this library's, else 0. */
uint16_t endpoint_series(const struct endpoint *endpoint);

/* Returns true if `cause` means that a node has refused this client's certificate. */
bool cause_is_own_certificate(int cause);
/* Returns true for a refusal: an error about a certificate, a missing certificate, the map's
 * signature or a release. Only an admin can fix it, so the first such error makes the node
 * unusable. */
bool cause_is_refusal(int cause);
/* Returns the refusal that has made the session unusable, or 0. */
int session_refusal(const struct session *session);
/* Returns the refusal that explains a failure best. Either may be 0. One of the client's own
 * certificate comes first, because it concerns all nodes, and the other may be out of date. */
int refusal_choose(int first, int second);
/* Returns a node's refusal if the refusals can prevent a quorum, else 0. */
int nodes_refusal(const struct client *client);

/* Returns true if every node would deny a call of type `verb` to this client's role. The call must
 * then fail at once, because it would otherwise report the nodes as unreachable. */
bool denial_certain(const struct client *client, enum client_verb verb);
/* Writes who lacks which right or role, for a call that has ended with KHO_EDENIED. The remedy
 * follows a semicolon. The collection is ignored for admin calls. `of_group` is true for the
 * listing of one group. */
void denial_describe(const struct client *client, enum client_verb verb, uint32_t collection_id,
                     bool of_group, char ret_text[CLIENT_DENIAL_SIZE]);

/* Returns true if the map has a rate limit for this client's service. */
bool own_limit(const struct client *client, struct kho_limit *ret_limit);
enum { LIMIT_TEXT_SIZE = 256 };
/* Writes a sentence that names a rate limit as the cause of a timeout, and returns its length. */
size_t limit_format(const struct kho_limit *limit, char ret_text[LIMIT_TEXT_SIZE]);

/* What the service's rate limit allows per second on one shard. */
struct allowance {
    uint64_t operations, bytes; /* at least 1, and UINT64_MAX without a limit */
    /* Requests that a node cannot divide, such as a page of its log or a relay of the clocks, would
     * pause the service for seconds. */
    bool is_low;
};

struct allowance own_allowance(const struct client *client);

struct endpoint_text {
    char text[48 + KHO_ADDRESS_SIZE];
};

/* Writes "node NAME at HOST:PORT" or "seed HOST:PORT" to `ret` and returns its text. */
const char *endpoint_format(const struct endpoint *endpoint, struct endpoint_text *ret);

#endif
