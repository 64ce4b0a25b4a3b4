/* membership.c: implements CLIENT_MEMBER, which changes the nodes of the cluster and the partitions
 * assigned to them.
 *
 * The call has up to three steps:
 * - For add, replace and set-address, it connects to each given address in turn. The node's HELLO
 *   reports its incarnation, machine and shard count.
 * - For a dry run (`dry_run`), it collects the digests of all nodes to estimate how many bytes
 *   would move. A replacement that keeps the name also needs them (membership_rebuild.c).
 * - It has the map authority commit the new map, and pushes the map to all nodes. A dry run only
 *   computes the map.
 *
 * membership_edit.c computes the new map. */
#include "client/admin/membership/membership.h"

#include "client/admin/membership/membership_internal.h"

#include <internal/base/address.h>
#include <internal/base/quantities.h>

#include "client/admin/membership/membership_edit.h"
#include "client/admin/membership/membership_rebuild.h"
#include "client/lib/rpc/cause.h"

#define MEMBER_PAUSE_NS (100 * MS_NS)

static struct member *member_of(struct admin_call *base)
{
    return KHO_CONTAINER_OF(base, struct member, base);
}

static void member_disconnect(struct client *client, struct member *member, struct kho_now now)
{
    request_drop(client, &member->request);
    if (member->adhoc != NULL)
        routing_adhoc_close(client, member->adhoc, now);
    member->adhoc = NULL;
}

/* Cancels all requests. If the call never ends, its ad hoc connection is freed with the client. */
static void member_stop(struct client *client, struct admin_call *base)
{
    struct member *member = member_of(base);
    request_drop(client, &member->request);
    digest_set_stop(client, &member->digest_set);
    map_update_stop(client, &member->change);
}

static void member_finish(struct client *client, struct admin_call *base, int status,
                          struct kho_now now)
{
    struct member *member = member_of(base);
    (void)status;
    member_stop(client, base); /* the map update may have a request on the ad hoc connection */
    member_disconnect(client, member, now);
    member->result.epoch = client_has_map(client) ? client->map.epoch : 0;
    member->result.unchanged =
        member->change.already_applied_epoch != 0 && member->change.proposed_epoch == 0;
    member->result.subject = (uint32_t)(member->subject - member->subjects);
    memcpy(member->result.certified_name, member->subject->peer.name,
           sizeof member->subject->peer.name);
    base->call.done.member = member->result;
}

static void member_end(struct client *client, struct member *member, int status, struct kho_now now)
{
    if (!member->base.call.ended)
        admin_call_end(client, &member->base, status, now);
}

/* --- Updating the map ------------------------------------------------------------------------- */

static void member_update_ended(struct client *client, struct map_update *change, int status,
                                struct kho_now now)
{
    member_end(client, change->owner, status, now);
}

static void member_retry(struct client *client, struct member *member, struct kho_now now)
{
    digest_set_stop(client, &member->digest_set);
    member->has_digests = false;
    admin_call_retry(client, &member->base, now.mono_ns + MEMBER_PAUSE_NS);
}

static void member_start_update(struct client *client, struct member *member, struct kho_now now)
{
    admin_call_prepare_change(&member->base, &member->change, member_edit, member_update_ended);
    member->change.adhoc = member->adhoc;
    member->change.lost_names = member->lost_nodes[0] != '\0' ? member->lost_nodes : NULL;
    int rc = member->dry_run ? map_update_preview(client, &member->change, now)
                             : map_update_start(client, &member->change, now);
    /* KHO_EUNAVAILABLE may be temporary, so the call retries. For example, the map authority is
     * being drained, and no node that could replace it has connected yet. */
    member->base.deadline_status = rc == KHO_EUNAVAILABLE ? rc : 0;
    if (rc == KHO_EUNAVAILABLE)
        member_retry(client, member, now);
    else if (member->dry_run || rc != 0)
        member_end(client, member, member->dry_run && rc == -EALREADY ? 0 : rc, now);
    else
        admin_call_set_timer(client, &member->base);
}

/* --- Digests for a dry run or a replacement that keeps the name ------------------------------- */

static void member_digests_ready(struct client *client, struct digest_set *digest_set, int status,
                                 struct kho_now now)
{
    struct member *member = digest_set->owner;
    if (status == KHO_EEPOCHOLD) {
        member_retry(client, member, now);
        return;
    }
    member->has_digests = status == 0;
    if (status == 0 && member->rebuilds)
        member_rebuild_plan(client, member);
    if (status != 0)
        member_end(client, member, status, now);
    else
        member_start_update(client, member, now);
}

/* Continues the call once the node at the new address, if there is one, has been identified. */
static void member_continue(struct client *client, struct member *member, struct kho_now now)
{
    if (!member->dry_run && !member->rebuilds) {
        member_start_update(client, member, now);
        return;
    }
    uint64_t left = member->base.call.deadline_ns - now.mono_ns;
    member->digest_set.collection = KHO_ALL;
    member->digest_set.deadline_ns = now.mono_ns + left / 2;
    member->digest_set.end = member_digests_ready;
    member->digest_set.owner = member;
    if (digest_set_start(client, &member->digest_set, now) != 0)
        member_end(client, member, -ENOMEM, now);
    else if (member->digest_set.waiting == 0)
        member_digests_ready(client, &member->digest_set, 0, now);
}

/* --- Contacting the node at the new address --------------------------------------------------- */

/* Returns true if the node whose address changes is the map authority. It must then commit the
 * change at its new address. */
static bool member_readdresses_authority(const struct client *client, const struct member *member)
{
    struct map_node authority;
    map_node(&client->map, client->map.authority, &authority);
    return member->verb == KHO_NODE_SET_ADDRESS &&
           kho_id_equal(&member->subject->hello.incarnation, &authority.incarnation);
}

static void member_contact(struct client *client, struct member *member, struct kho_now now);

static void member_stats_received(struct client *client, struct request *request,
                                  const struct wire_header *header, const uint8_t *body, size_t len,
                                  struct kho_now now)
{
    struct member *member = request->owner;
    (void)client, (void)now;
    for (size_t i = 0; i < header->count && i < STAT_COUNT && i < len / WIRE_STAT_VALUE; i++)
        member->subject->stats[i] = kho_load64(body + i * WIRE_STAT_VALUE);
}

/* Identifies the node at a new address, and goes on to the next one. Only the node's HELLO decides.
 * The request itself may have failed, because a new node has no map. */
static void member_contacted(struct client *client, struct request *request, int status,
                             struct kho_now now)
{
    struct member *member = request->owner;
    const struct session *session = member->adhoc->sessions[0];
    if (!session->hello_known) {
        /* These statuses do not say why no HELLO has arrived, but the session's error does. */
        bool no_response = status == 0 || status == KHO_EUNAVAILABLE || status == KHO_EDEADLINE;
        member_end(client, member, no_response ? session_down_cause(session) : status, now);
        return;
    }

    member->subject->hello = session->hello;
    if (member->subject->hello.status != 0) {
        member_end(client, member, member->subject->hello.status, now);
    } else if (!kho_id_is_zero(&member->subject->hello.cluster) &&
               !kho_id_equal(&member->subject->hello.cluster, &client->map.cluster)) {
        member_end(client, member, KHO_ECLUSTER, now);
    } else if (kho_id_is_zero(&member->subject->hello.incarnation) ||
               member->subject->hello.shard_count < 1 || member->subject->hello.shard_count > 256) {
        member_end(client, member, KHO_EMALFORMED, now);
    } else {
        member->subject->identified = true;
        member->subject->peer = session->connect_op.peer;
        member->subject->loopback = session->connect_op.loopback;

        /* The authority must commit its own change of address, and only this connection reaches
         * it. */
        if (!member_readdresses_authority(client, member))
            member_disconnect(client, member, now);

        if (member->subject + 1 < member->subjects + member->subject_count) {
            member->subject++;
            member_contact(client, member, now);
        } else {
            member_continue(client, member, now);
        }
    }
}

static void member_contact(struct client *client, struct member *member, struct kho_now now)
{
    uint64_t left = member->base.call.deadline_ns - now.mono_ns;
    member->adhoc =
        routing_adhoc_open(client, member->subject->address, member->subject->port, now);
    if (member->adhoc == NULL) {
        member_end(client, member, -ENOMEM, now);
        return;
    }

    /* The request serves to obtain the node's HELLO. It gets half of the time, so that the call can
     * still report why the node is silent. A plan of the intake also needs the node's
     * statistics. */
    member->request = (struct request){
        .type = WIRE_MAP,
        .deadline_ns = now.mono_ns + left / 2,
        .end = member_contacted,
        .owner = member,
    };
    if (member->intake_cb != NULL) {
        KHO_ASSERT(member->dry_run); /* only a plan may depend on this response */
        member->request.type = WIRE_STATUS;
        member->request.count = 1; /* the node need not have a map */
        member->request.frame = member_stats_received;
    }

    request_send_on(client, &member->request, member->adhoc->sessions[0], now);
}

/* --- The call --------------------------------------------------------------------------------- */

static void member_start(struct client *client, struct admin_call *base, struct kho_now now)
{
    struct member *member = member_of(base);
    bool replaces = member->verb == KHO_NODE_REPLACE || member->rebuilds;
    if (replaces && map_node_by_name(&client->map, member->subject->name) < 0) {
        member_end(client, member, -ENOENT, now);
        return;
    }
    if (map_is_signed(&client->map) && !signing_is_admin(client) && !member->dry_run)
        member_end(client, member, KHO_EDENIED, now);
    else if (member->subject->address[0] != '\0' && !member->subject->identified)
        member_contact(client, member, now);
    else
        member_continue(client, member, now);
}

static const struct admin_kind member_kind = {
    .start = member_start,
    .stop = member_stop,
    .finish = member_finish,
};

/* Copies a node name. Returns false if kho_principal_name_valid() rejects it. */
static bool member_copy_name(char to[33], const char *from)
{
    if (from == NULL || !kho_principal_name_valid(from))
        return false;
    memcpy(to, from, strlen(from) + 1);
    return true;
}

/* Validates and copies the arguments about one node. Returns 0, -EINVAL, KHO_EADDRESS, or -ENOENT
 * if the name cannot belong to any node. */
static int member_copy_subject(struct member_subject *subject, enum kho_node_verb verb,
                               const struct kho_node_change *change)
{
    /* A rebalance and a change of the replica count concern no single node. */
    if (verb != KHO_NODE_REBALANCE && verb != KHO_NODE_SET_REPLICAS &&
        !member_copy_name(subject->name, change->name))
        return verb == KHO_NODE_ADD || change->name == NULL ? -EINVAL : -ENOENT;

    if (verb == KHO_NODE_ADD || verb == KHO_NODE_REPLACE || verb == KHO_NODE_SET_ADDRESS) {
        struct address address;
        if (change->address == NULL ||
            address_parse(change->address, strlen(change->address), &address) != NULL)
            return -EINVAL;
        if (address_unusable(address.host) != NULL)
            return KHO_EADDRESS;
        memcpy(subject->address, address.host, sizeof subject->address);
        subject->port = address.port;
    }

    subject->weight = change->weight;
    subject->has_zone = change->zone != NULL;
    if (subject->has_zone && !map_zone_valid(change->zone, strlen(change->zone)))
        return -EINVAL;
    if (subject->has_zone)
        memcpy(subject->zone, change->zone, strlen(change->zone) + 1);
    return 0;
}

/* Validates and copies all arguments. Returns 0 or an error of member_copy_subject(). */
static int member_copy_arguments(struct member *member, const struct kho_node_change *change)
{
    /* Only the first three verbs, which are add, drain and undrain, accept several nodes. */
    if (change->verb < KHO_NODE_ADD || change->verb > KHO_NODE_SET_REPLICAS ||
        (change->next != NULL && change->verb > KHO_NODE_UNDRAIN))
        return -EINVAL;
    bool sets_replicas = change->verb == KHO_NODE_SET_REPLICAS;
    if (sets_replicas && (change->replicas < 1 || change->replicas > KHO_REPLICAS_MAX))
        return -EINVAL;
    member->replicas = sets_replicas ? change->replicas : 0;

    member->subject = member->subjects;
    for (const struct kho_node_change *one = change; one != NULL; one = one->next) {
        int rc = member_copy_subject(&member->subjects[member->subject_count++], change->verb, one);
        if (rc != 0)
            return rc;
    }

    if (change->verb == KHO_NODE_REPLACE &&
        !member_copy_name(member->replacement, change->replacement))
        return -EINVAL;

    /* A replacement that keeps the name moves no partition. It is a change of address that readmits
     * the node. */
    member->rebuilds =
        change->verb == KHO_NODE_REPLACE && strcmp(member->subject->name, member->replacement) == 0;
    if (member->rebuilds && (change->zone != NULL || change->weight != 0))
        return -EINVAL;
    member->verb = member->rebuilds ? KHO_NODE_SET_ADDRESS : change->verb;

    member->force = change->force != 0;
    member->dry_run = change->plan != 0;
    member->stays_drained = change->stays_drained != 0;
    member->partitions_max = change->partitions_max;

    /* The new map does not list this data directory as lost, because it has been erased. */
    memcpy(member->change.erased.bytes, change->erased, sizeof change->erased);

    /* Only a forced change of the authority can declare nodes lost. The list is rebuilt with bare
     * commas, so it is never longer than the original. */
    if (change->lost != NULL) {
        if (change->verb != KHO_NODE_SET_AUTHORITY || !member->force ||
            strlen(change->lost) >= sizeof member->lost_nodes)
            return -EINVAL;
        for (struct address_list names = {.rest = change->lost}; address_list_next(&names);) {
            if (member->lost_nodes[0] != '\0')
                strcat(member->lost_nodes, ",");
            strncat(member->lost_nodes, names.item, names.len);
        }
    }
    return 0;
}

int client_change_membership(struct client *client, const struct kho_node_change *change,
                             uint32_t deadline_ms, void *context, struct kho_now now,
                             kho_call_id *ret_call)
{
    return client_plan_intake(client, change, NULL, NULL, deadline_ms, context, now, ret_call);
}

int client_plan_intake(struct client *client, const struct kho_node_change *change,
                       kho_intake_cb intake_cb, void *intake_arg, uint32_t deadline_ms,
                       void *context, struct kho_now now, kho_call_id *ret_call)
{
    KHO_ASSERT(change != NULL);
    size_t size = sizeof(struct member);
    for (const struct kho_node_change *one = change; one != NULL; one = one->next)
        size += sizeof(struct member_subject);
    struct member *member = client_allocate_zeroed(client, size);
    if (member == NULL)
        return -ENOMEM;

    int rc = member_copy_arguments(member, change);
    if (rc != 0) {
        client_release(client, member);
        return rc;
    }

    member->intake_cb = intake_cb;
    member->intake_arg = intake_arg;
    member->dry_run |= intake_cb != NULL;

    /* With `force`, the admin declares unreachable draining nodes lost. The client remembers that,
     * so that its later map updates do not count them when they need a majority. */
    client->draining_lost |= member->force && !member->dry_run &&
                             (member->verb == KHO_NODE_DRAIN || member->verb == KHO_NODE_REMOVE);
    return admin_call_submit(client, &member->base, &member_kind, CLIENT_MEMBER, deadline_ms,
                             context, now, ret_call);
}
