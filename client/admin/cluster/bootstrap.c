/* bootstrap.c: implements CLIENT_CLUSTER_INIT, which creates a cluster from nodes that have no map.
 *
 * The call opens an ad hoc connection to every node. Each HELLO reports the node's incarnation and
 * shard count. When all nodes have responded, the call builds the map of epoch 1 and installs it in
 * the client. The first node becomes the map authority. It commits the map only if it has no map
 * yet, so two admins cannot create two clusters with the same first node. The other nodes get the
 * map afterwards.
 *
 * With an admin's certificate, the map is signed, and the nodes have the names in
 * their certificates.
 *
 * The call fails if the plan is invalid, or if a node cannot be reached, speaks another protocol,
 * already has a map, is listed twice, refuses the map or does not respond before the deadline. The
 * message names the cause, and the node if one is at fault. The cluster exists once the first node
 * has committed the map. From then on the map is returned even with an error, and a repair
 * completes the work. */
#include "client/admin/cluster/bootstrap.h"

#include <internal/base/address.h>
#include <internal/base/quantities.h>

#include "client/admin/cluster/bootstrap_spec.h"
#include "client/lib/map/signing.h"
#include "client/lib/rpc/cause.h"
#include "client/lib/rpc/routing.h"

#define INIT_POLL_NS            (10 * MS_NS) /* how often the sessions are checked */
#define INIT_COMMIT_FLAG_OFFSET 16u          /* offset of the commit flag in the body of MAP_PUSH */

enum init_node_state { INIT_CONNECTING, INIT_IDENTIFIED, INIT_PUSHING, INIT_STORED };

struct init_node {
    enum init_node_state state;
    struct endpoint *adhoc;
    struct request push;
};

struct cluster_init {
    struct call call;
    uint32_t deadline_ms;
    struct plan plan;
    bool has_names, has_zones; /* the caller has given node names, or zones; else defaults apply */
    bool check_only;           /* the call ends once it has built the map */
    struct init_node *nodes;   /* one per node of the plan; NULL if the plan is invalid */
    /* How many nodes have sent an accepted HELLO, and how many have stored the map. */
    uint32_t identified_count, stored_count;
    uint8_t *body; /* the MAP_PUSH body: a header, then the map; NULL until the map is built */
    size_t map_len;
    char message[CLIENT_INIT_MESSAGE_SIZE];
};

static struct cluster_init *init_of(struct call *call)
{
    return KHO_CONTAINER_OF(call, struct cluster_init, call);
}

static void init_cancel_requests(struct client *client, struct cluster_init *init)
{
    for (uint32_t i = 0; init->nodes != NULL && i < init->plan.node_count; i++)
        request_drop(client, &init->nodes[i].push);
}

/* Ends the call. If `status` is an error, the caller must already have written init->message. */
static void init_end(struct client *client, struct cluster_init *init, int status,
                     struct kho_now now)
{
    init_cancel_requests(client, init);
    for (uint32_t i = 0; init->nodes != NULL && i < init->plan.node_count; i++)
        if (init->nodes[i].adhoc != NULL)
            routing_adhoc_close(client, init->nodes[i].adhoc, now);
    init->call.done.init.message = init->message;
    if (init->stored_count > 0) {
        init->call.done.init.map = init->body + WIRE_MAP_PUSH_HEADER;
        init->call.done.init.map_len = init->map_len;
    }
    call_end(client, &init->call, status);
}

/* Returns a static description of an error code, with a remedy for some. */
static const char *init_error_text(int status)
{
    const char *sentence = kho_error_sentence(status);
    if (sentence != NULL)
        return sentence;
    switch (status) {
    case -ECONNREFUSED:
        return "the connection was refused; is kho-node running there?";
    case -ECONNRESET:
    case -EPIPE:
        return "the connection was lost";
    case -ETIMEDOUT:
        return "the connection timed out; the program there is overloaded, stopped or not a kho "
               "node, or packets do not reach its machine (check the firewall)";
    case -EHOSTUNREACH:
        return "there is no route to the host";
    case -ENETUNREACH:
        return "the network is unreachable";
    case -EADDRNOTAVAIL:
    case -EAFNOSUPPORT:
        return "this machine has no local address of that IP version, or no free port";
    case -EACCES:
    case -EPERM:
        return "a firewall rule or route of this machine forbids the connection";
    case -EMFILE:
    case -ENFILE:
        return "too many open files; raise the limit with 'ulimit -n'";
    case -ENOMEM:
        return "out of memory";
    default:
        return cause_sentence(status);
    }
}

/* Writes the message "node NAME (ADDRESS) WHAT: CAUSE" for the node at `index`, where the cause is
 * the description of `status`. Returns `status`. */
static int init_node_error(struct cluster_init *init, uint32_t index, int status, const char *what)
{
    KHO_ASSERT(index < init->plan.node_count);
    const struct map_node *n = &init->plan.nodes[index];
    struct address_text address;
    /* The description of KHO_EDEADLINE mentions a majority, which does not apply to one node. */
    int cause = status == KHO_EDEADLINE ? -ETIMEDOUT : status;
    struct mismatch_text mismatch;
    const char *text = cause_is_release(cause)
                           ? release_mismatch(endpoint_series(init->nodes[index].adhoc), &mismatch)
                           : init_error_text(cause);
    snprintf(init->message, sizeof init->message, "node %s (%s) %s: %s%s", n->name,
             address_format(n->address, n->port, &address), what, text,
             init->stored_count > 0
                 ? "; the cluster exists, run 'kho repair' to send the map to this node"
                 : "");
    return status;
}

/* Writes to init->message why the session to a node broke. Returns the error. */
static int init_session_error(struct cluster_init *init, uint32_t index)
{
    const struct session *session = init->nodes[index].adhoc->sessions[0];
    int error = session->error;
    const char *what = "closed the connection";
    if (error == -ETIMEDOUT)
        return init_node_error(init, index, KHO_EDEADLINE, "stopped responding");
    if (error == KHO_ENOTKHO)
        what = "sent an invalid HELLO";
    else if (session->connect_op.result < 0 || error == -ENOMEM)
        what = "cannot be reached";
    else if (session->hello_op.result < 0)
        what = "did not accept the connection handshake (HELLO)";
    else if (init->nodes[index].state == INIT_CONNECTING && kho_error_name(error) != NULL)
        what = "refused the connection handshake (HELLO)";
    else if (error != KHO_ECONNLIMIT && kho_error_name(error) != NULL)
        what = "sent an invalid message";
    return init_node_error(init, index, error, what);
}

/* --- The map ---------------------------------------------------------------------------------- */

/* Returns the timestamp for a signed first map: the earliest of all clocks, because an early time
 * does no harm. However, it is never before the signer's certificate became valid. */
static uint64_t init_signing_time_ms(const struct client *client, const struct cluster_init *init,
                                     struct kho_now now)
{
    uint64_t time_ms = now.wall_ms;
    for (uint32_t i = 0; i < init->plan.node_count; i++)
        time_ms = kho_min(time_ms, init->nodes[i].adhoc->sessions[0]->hello.wall_ms);
    return kho_max(time_ms, client->crypto->self.not_before_s * 1000);
}

/* Builds the first map in init->body, signs it if the client has a certificate, and makes it the
 * client's current map. Returns 0 or an error. */
static int init_encode_and_install_map(struct client *client, struct cluster_init *init,
                                       const uint16_t *table, const uint32_t *since,
                                       struct kho_now now)
{
    struct map_parts parts = bootstrap_spec_parts(&init->plan, table, since);
    parts.cluster = client_random_id(client);

    /* The seed of the cluster's key hash is random too. */
    const struct kho_id seed = client_random_id(client);
    parts.seed = kho_load64(seed.bytes);
    parts.changed_ms = now.wall_ms;
    parts.feature_level = FEATURE_LEVEL;
    if (client->crypto != NULL) {
        parts.security.level = KHO_SECURITY_ENFORCED;
        parts.changed_ms = init_signing_time_ms(client, init, now);
        map_parts_set_signer(&parts, client->crypto);
    }

    init->map_len = map_size(&parts);
    if (init->map_len > signing_size_max(&parts))
        return KHO_ETOOLARGE;

    /* The epoch and the hash in the MAP_PUSH header stay zero, so that the first node commits the
     * map only if it has none yet. */
    init->body = client_allocate_zeroed(client, WIRE_MAP_PUSH_HEADER + init->map_len);
    if (init->body == NULL)
        return -ENOMEM;

    map_encode(&parts, init->body + WIRE_MAP_PUSH_HEADER);
    int rc = client->crypto != NULL
                 ? map_sign(client->crypto, init->body + WIRE_MAP_PUSH_HEADER, init->map_len)
                 : 0;
    if (rc == 0)
        rc = routing_map_install(client, init->body + WIRE_MAP_PUSH_HEADER, init->map_len, now);

    /* A positive result only says that the map was installed. */
    return rc < 0 ? rc : 0;
}

static int init_build_map(struct client *client, struct cluster_init *init, struct kho_now now)
{
    const struct plan *plan = &init->plan;
    size_t table_len = (size_t)plan->partitions * plan->replicas;
    uint16_t *table = client_allocate(client, table_len * sizeof *table);
    uint32_t *since = client_allocate(client, table_len * sizeof *since);
    int rc = table != NULL && since != NULL ? bootstrap_spec_place(plan, table, since) : -ENOMEM;
    if (rc == 0)
        rc = init_encode_and_install_map(client, init, table, since, now);
    client_release(client, table);
    client_release(client, since);
    if (rc != 0)
        snprintf(init->message, sizeof init->message, "cannot build the cluster map: %s",
                 rc == KHO_EMAP ? "the nodes reported values that do not form a valid map"
                                : init_error_text(rc));
    return rc;
}

static void init_push_ended(struct client *client, struct request *request, int status,
                            struct kho_now now);

static void init_push(struct client *client, struct cluster_init *init, uint32_t index,
                      struct kho_now now)
{
    struct init_node *node = &init->nodes[index];
    KHO_ASSERT(node->state == INIT_IDENTIFIED && (index == 0) == (init->stored_count == 0));
    node->state = INIT_PUSHING;
    /* All requests share one body, although only the first node gets the commit flag. That is safe,
     * because the first node responds before any other request is sent. */
    init->body[INIT_COMMIT_FLAG_OFFSET] = index == 0;
    node->push = (struct request){.type = WIRE_MAP_PUSH,
                                  .count = 1,
                                  .body = init->body,
                                  .body_len = (uint32_t)(WIRE_MAP_PUSH_HEADER + init->map_len),
                                  .deadline_ns = CLIENT_NEVER,
                                  .end = init_push_ended,
                                  .owner = init,
                                  .user_data = index};
    request_send_on(client, &node->push, node->adhoc->sessions[0], now);
}

static void init_push_ended(struct client *client, struct request *request, int status,
                            struct kho_now now)
{
    struct cluster_init *init = request->owner;
    uint32_t index = (uint32_t)request->user_data;
    if (status != 0) {
        /* KHO_EUNAVAILABLE says little, so report why the connection broke if that is known. */
        bool connection_lost =
            status == KHO_EUNAVAILABLE && init->nodes[index].adhoc->sessions[0]->error != 0;
        status = connection_lost ? init_session_error(init, index)
                                 : init_node_error(init, index, status, "refused the new map");
        init_end(client, init, status, now);
        return;
    }

    init->nodes[index].state = INIT_STORED;
    init->stored_count++;

    /* The other nodes get the map only after the first has committed it, so that two admins cannot
     * create two clusters with that node. */
    for (uint32_t i = 1; index == 0 && i < init->plan.node_count; i++)
        init_push(client, init, i, now);
    if (init->stored_count == init->plan.node_count)
        init_end(client, init, 0, now);
}

/* --- The nodes -------------------------------------------------------------------------------- */

/* Takes a node's name from its certificate, and checks that the node can store a signed map. The
 * name must be unique, and must match any that the caller has given. Returns 0, or an error with a
 * message. */
static int init_check_certificate(struct cluster_init *init, uint32_t index)
{
    const struct session *session = init->nodes[index].adhoc->sessions[0];
    const char *name = session->connect_op.peer.name;
    struct map_node *n = &init->plan.nodes[index];
    struct address_text address;

    /* The names of nodes that are still connecting do not count, because they may yet change. */
    bool taken = false;
    for (uint32_t i = 0; i < init->plan.node_count; i++)
        taken |=
            init->nodes[i].state != INIT_CONNECTING && strcmp(init->plan.nodes[i].name, name) == 0;
    if (taken || (init->has_names && strcmp(n->name, name) != 0)) {
        snprintf(init->message, sizeof init->message,
                 "the node at %s has a certificate for the name '%s', %s",
                 address_format(n->address, n->port, &address), name,
                 taken ? "like another node; issue one certificate per node"
                       : "not for the given name; omit the names to take them from the "
                         "certificates");
        return KHO_ENODENAME;
    }

    snprintf(n->name, sizeof n->name, "%s", name);

    /* By default, each node has a zone that is named after it, so that follows the new name. */
    if (!init->has_zones)
        memcpy(n->zone, n->name, sizeof n->zone);
    int status = signing_check_node(&session->hello);
    return status == 0 ? 0 : init_node_error(init, index, status, "cannot store a signed map");
}

/* Checks a node's HELLO and records it in the plan. Returns 0, or an error with a message. */
static int init_identify(const struct client *client, struct cluster_init *init, uint32_t index,
                         const struct wire_hello_node *hello)
{
    struct map_node *n = &init->plan.nodes[index];
    struct address_text address, other_address;
    address_format(n->address, n->port, &address);
    if (hello->epoch != 0 || !kho_id_is_zero(&hello->cluster)) {
        snprintf(init->message, sizeof init->message,
                 "the node at %s already belongs to a cluster (map epoch %llu); if the creation of "
                 "that cluster was interrupted, 'kho repair' completes it; to reuse the node, "
                 "create a new data directory with 'kho-node init'",
                 address.text, (unsigned long long)hello->epoch);
        return -EEXIST;
    }

    if (hello->shard_count < 1 || hello->shard_count > 256 || kho_id_is_zero(&hello->incarnation))
        return init_node_error(init, index, KHO_EMALFORMED,
                               "reported an invalid shard count or incarnation");

    for (uint32_t i = 0; i < init->plan.node_count; i++) {
        const struct map_node *other = &init->plan.nodes[i];

        /* A node that is still connecting, such as this one, has no incarnation in the plan. */
        if (init->nodes[i].state == INIT_CONNECTING ||
            !kho_id_equal(&other->incarnation, &hello->incarnation))
            continue;
        snprintf(init->message, sizeof init->message,
                 "nodes %s (%s) and %s (%s) are the same node, or one data directory is a copy of "
                 "the other",
                 other->name, address_format(other->address, other->port, &other_address), n->name,
                 address.text);
        return -EEXIST;
    }

    int status = client->crypto != NULL ? init_check_certificate(init, index) : 0;
    if (status != 0)
        return status;

    n->incarnation = hello->incarnation;
    n->key_id = hello->key_id;
    n->machine = hello->machine;
    n->shards = (uint16_t)hello->shard_count;
    init->nodes[index].state = INIT_IDENTIFIED;
    init->identified_count++;
    return 0;
}

/* Checks the session to a node. Returns 0, or an error with a message. */
static int init_check_node(const struct client *client, struct cluster_init *init, uint32_t index)
{
    const struct init_node *node = &init->nodes[index];
    const struct session *session = node->adhoc->sessions[0];
    /* After a timeout the session connects again, and the call waits until its own deadline. */
    if (node->state != INIT_STORED && session->error != 0 && session->error != -ETIMEDOUT)
        return init_session_error(init, index);
    if (node->state != INIT_CONNECTING ||
        (session->state != SESSION_HELLO && session->state != SESSION_UP))
        return 0;
    /* The node's host name has been resolved by now. If the result is not a loopback address, no
     * other node may have a loopback address, because clients on other machines could not reach
     * it. */
    if (address_scope(node->adhoc->address) == ADDRESS_NAME && !session->connect_op.loopback &&
        bootstrap_spec_check_loopback(&init->plan, index, init->message, sizeof init->message) != 0)
        return KHO_EADDRESS;
    return session->state == SESSION_UP ? init_identify(client, init, index, &session->hello) : 0;
}

/* Writes a timeout message to init->message, naming the first node that the call is still waiting
 * for. Returns the error. */
static int init_timeout_error(struct cluster_init *init)
{
    uint32_t index = 0;
    while (init->nodes[index].state != INIT_CONNECTING && init->nodes[index].state != INIT_PUSHING)
        index++;
    KHO_ASSERT(index < init->plan.node_count);
    char what[64];
    snprintf(what, sizeof what, "did not respond within %u ms", init->deadline_ms);
    bool resolving = init->nodes[index].adhoc->sessions[0]->connect_op.attempt_ns == UINT64_MAX;
    return init_node_error(init, index, resolving ? KHO_ERESOLVER : KHO_EDEADLINE, what);
}

/* --- The call --------------------------------------------------------------------------------- */

static void init_timer(struct client *client, struct call *call, struct kho_now now)
{
    struct cluster_init *init = init_of(call);
    int rc = 0;
    for (uint32_t i = 0; rc == 0 && i < init->plan.node_count; i++)
        rc = init_check_node(client, init, i);

    if (rc == 0 && init->identified_count == init->plan.node_count && init->body == NULL) {
        rc = init_build_map(client, init, now);
        if (rc == 0 && init->check_only) {
            init_end(client, init, 0, now);
            return;
        }
        if (rc == 0)
            init_push(client, init, 0, now);
    }

    if (rc == 0 && now.mono_ns >= call->deadline_ns)
        rc = init_timeout_error(init);
    if (rc != 0)
        init_end(client, init, rc, now);
    else
        call_timer_set(client, call, kho_min(now.mono_ns + INIT_POLL_NS, call->deadline_ns));
}

static void init_cancel(struct client *client, struct call *call, struct kho_now now)
{
    struct cluster_init *init = init_of(call);
    snprintf(init->message, sizeof init->message, "the call was cancelled");
    init_end(client, init, KHO_ECANCELED, now);
}

/* Frees the call. If it has not ended, its ad hoc connections are freed with the client. */
static void init_release(struct client *client, struct call *call)
{
    struct cluster_init *init = init_of(call);
    init_cancel_requests(client, init);
    bootstrap_spec_fini(&init->plan);
    client_release(client, init->nodes);
    client_release(client, init->body);
    client_release(client, init);
}

static const struct call_kind init_kind = {
    .timer = init_timer,
    .cancel = init_cancel,
    .release = init_release,
};

/* Opens a connection to every node of the plan. Returns 0 or -ENOMEM. */
static int init_connect(struct client *client, struct cluster_init *init, struct kho_now now)
{
    init->nodes = client_allocate_zeroed(client, init->plan.node_count * sizeof *init->nodes);
    if (init->nodes == NULL)
        return -ENOMEM;
    for (uint32_t i = 0; i < init->plan.node_count; i++) {
        const struct map_node *node = &init->plan.nodes[i];
        init->nodes[i].adhoc = routing_adhoc_open(client, node->address, node->port, now);
        if (init->nodes[i].adhoc == NULL)
            return -ENOMEM;
    }
    return 0;
}

int client_cluster_init(struct client *client, const struct kho_cluster_plan *plan,
                        uint32_t deadline_ms, void *context, struct kho_now now,
                        kho_call_id *ret_call)
{
    KHO_ASSERT(client->seed_list == NULL && !client_has_map(client));
    struct cluster_init *init = client_allocate_zeroed(client, sizeof *init);
    if (init == NULL)
        return -ENOMEM;

    int rc = call_submit(client, &init->call, &init_kind, CLIENT_CLUSTER_INIT, deadline_ms, context,
                         now, ret_call);
    if (rc != 0)
        return rc;

    /* call_submit() has applied the default and the limit, so the timeout is derived from its
     * result. From here on, an error goes into the call's result, where it can have a message. */
    init->deadline_ms = (uint32_t)((init->call.deadline_ns - now.mono_ns) / MS_NS);
    rc = bootstrap_spec_read(plan, &init->plan, init->message, sizeof init->message);
    init->has_names = plan->names != NULL;
    init->has_zones = plan->zones != NULL;
    init->check_only = plan->check_only != 0;
    if (rc == 0)
        rc = bootstrap_spec_check_signer(&init->plan, client->crypto, init->message,
                                         sizeof init->message);

    if (rc == 0)
        rc = init_connect(client, init, now);
    if (rc == -ENOMEM)
        snprintf(init->message, sizeof init->message, "out of memory");
    if (rc != 0)
        init_end(client, init, rc, now);
    else
        call_timer_set(client, &init->call, now.mono_ns);
    return 0;
}
