/* member.c: owns CLIENT_MEMBER: changes of the nodes, and of what they hold.
 *
 *   VISIT   add, replace, move: the node at the address says HELLO, and so its incarnation and its
 *           shards;
 *   SURVEY  plan: the digests of all nodes, for the bytes that would move;
 *   CHANGE  all: the map is decided at the home and brought to all.
 *
 * What becomes of the map stands in member_edit.c. */
#include "client/admin/membership/membership.h"

#include "client/admin/membership/membership_internal.h"

#include <base/address.h>

#include "client/admin/membership/locate.h"
#include "client/admin/membership/membership_edit.h"

#define MEMBER_PAUSE_NS (100 * CLIENT_MS_NS)

static struct member *member_of(struct admin_call *base)
{
    return KHO_CONTAINER_OF(base, struct member, base);
}

static void member_leave(struct client *client, struct member *member, struct kho_now now)
{
    if (member->asked)
        request_drop(client, &member->request);
    member->asked = false;
    if (member->visit != NULL)
        route_leave(client, member->visit, now);
    member->visit = NULL;
}

/* If the call has not ended, its visit is freed with the client. */
static void member_stop(struct client *client, struct admin_call *base)
{
    struct member *member = member_of(base);
    if (member->asked)
        request_drop(client, &member->request);
    member->asked = false;
    survey_stop(client, &member->survey);
    change_stop(client, &member->change);
}

static void member_finish(struct client *client, struct admin_call *base, int status,
                          struct kho_now now)
{
    struct member *member = member_of(base);
    (void)status;
    member_stop(client, base); /* the change may have a request on the visit */
    member_leave(client, member, now);
    member->result.epoch = client_has_map(client) ? client->map.epoch : 0;
    member->result.unchanged =
        member->change.found_epoch != 0 && member->change.proposed_epoch == 0;
    base->call.done.member = member->result;
}

static void member_end(struct client *client, struct member *member, int status, struct kho_now now)
{
    if (!member->base.call.ended)
        admin_call_end(client, &member->base, status, now);
}

/* --- Change ----------------------------------------------------------------------------------- */

static void member_changed(struct client *client, struct change *change, int status,
                           struct kho_now now)
{
    member_end(client, change->owner, status, now);
}

static void member_look_again(struct client *client, struct member *member, struct kho_now now)
{
    survey_stop(client, &member->survey);
    member->surveyed = false;
    admin_call_retry(client, &member->base, now.mono_ns + MEMBER_PAUSE_NS);
}

static void member_change(struct client *client, struct member *member, struct kho_now now)
{
    admin_call_prepare_change(&member->base, &member->change, member_edit, member_changed);
    member->change.visit = member->visit;
    member->change.lost = member->lost[0] != '\0' ? member->lost : NULL;
    int rc = member->plan ? change_preview(client, &member->change, now)
                          : change_start(client, &member->change, now);
    /* The home leaves, and nobody else was heard yet who could be it: that may take a moment. */
    member->base.cause = rc == KHO_EUNAVAILABLE ? rc : 0;
    if (rc == KHO_EUNAVAILABLE)
        member_look_again(client, member, now);
    else if (member->plan || rc != 0)
        member_end(client, member, member->plan && rc == -EALREADY ? 0 : rc, now);
    else
        admin_call_set_timer(client, &member->base);
}

/* --- The survey of a plan --------------------------------------------------------------------- */

static void member_surveyed(struct client *client, struct survey *survey, int status,
                            struct kho_now now)
{
    struct member *member = survey->owner;
    if (status == KHO_EEPOCHOLD) {
        member_look_again(client, member, now);
        return;
    }
    member->surveyed = status == 0;
    if (status != 0)
        member_end(client, member, status, now);
    else
        member_change(client, member, now);
}

/* Who comes is known, where somebody comes. */
static void member_go_on(struct client *client, struct member *member, struct kho_now now)
{
    if (!member->plan) {
        member_change(client, member, now);
        return;
    }
    uint64_t left = member->base.call.deadline_ns - now.mono_ns;
    member->survey.collection = KHO_ALL;
    member->survey.deadline_ns = now.mono_ns + left / 2;
    member->survey.end = member_surveyed;
    member->survey.owner = member;
    if (survey_start(client, &member->survey, now) != 0)
        member_end(client, member, -ENOMEM, now);
    else if (member->survey.waiting == 0)
        member_surveyed(client, &member->survey, 0, now);
}

/* --- The visit -------------------------------------------------------------------------------- */

/* Does the map's home answer at the address to which it moves? Only there can it decide that. */
static bool member_moves_home(const struct client *client, const struct member *member)
{
    struct map_node home;
    map_node(&client->map, client->map.home, &home);
    return member->verb == KHO_NODE_MOVE &&
           kho_id_equal(&member->hello.incarnation, &home.incarnation);
}

static void member_asked(struct client *client, struct request *request, int status,
                         struct kho_now now)
{
    struct member *member = request->owner;
    const struct session *session = member->visit->sessions[0];
    member->asked = false;
    if (!session->hello_known) {
        bool nobody = status == 0 || status == KHO_EUNAVAILABLE || status == KHO_EDEADLINE;
        member_end(client, member, nobody ? locate_cause(session) : status, now);
        return;
    }
    member->hello = session->hello;
    if (member->hello.status != 0) {
        member_end(client, member, member->hello.status, now);
    } else if (!kho_id_is_zero(&member->hello.cluster) &&
               !kho_id_equal(&member->hello.cluster, &client->map.cluster)) {
        member_end(client, member, KHO_ECLUSTER, now);
    } else if (kho_id_is_zero(&member->hello.incarnation) || member->hello.shard_count < 1 ||
               member->hello.shard_count > 256) {
        member_end(client, member, KHO_EMALFORMED, now);
    } else {
        member->met = true;
        member->loopback = session->connect_op.loopback;
        if (!member_moves_home(client, member))
            member_leave(client, member, now);
        member_go_on(client, member, now);
    }
}

static void member_visit(struct client *client, struct member *member, struct kho_now now)
{
    uint64_t left = member->base.call.deadline_ns - now.mono_ns;
    member->visit = route_visit(client, member->address, member->port, now);
    if (member->visit == NULL) {
        member_end(client, member, -ENOMEM, now);
        return;
    }
    member->request = (struct request){
        .type = WIRE_MAP,
        .deadline_ns = now.mono_ns + left / 2,
        .end = member_asked,
        .owner = member,
    };
    request_send_on(client, &member->request, member->visit->sessions[0], now);
    member->asked = true;
}

/* --- The call --------------------------------------------------------------------------------- */

static void member_start(struct client *client, struct admin_call *base, struct kho_now now)
{
    struct member *member = member_of(base);
    if (member->verb == KHO_NODE_REPLACE && map_node_by_name(&client->map, member->name) < 0) {
        member_end(client, member, -ENOENT, now);
        return;
    }
    if (member->address[0] != '\0' && !member->met)
        member_visit(client, member, now);
    else
        member_go_on(client, member, now);
}

static const struct admin_kind member_kind = {
    .start = member_start,
    .stop = member_stop,
    .finish = member_finish,
};

/* Copies a name. False: it is none. */
static bool member_name(char to[33], const char *from)
{
    size_t len = from != NULL ? strlen(from) : 0;
    if (len < 1 || len > 32)
        return false;
    for (size_t i = 0; i < len; i++) {
        char c = from[i];
        if (!((c >= 'a' && c <= 'z') || (c >= '0' && c <= '9') || c == '-'))
            return false;
    }
    memcpy(to, from, len + 1);
    return true;
}

static bool member_zone(struct member *member, const char *zone)
{
    size_t len = zone != NULL ? strlen(zone) : 0;
    if (len > 32)
        return false;
    for (size_t i = 0; i < len; i++)
        if (zone[i] < 0x21 || zone[i] > 0x7E)
            return false;
    member->has_zone = zone != NULL;
    if (zone != NULL)
        memcpy(member->zone, zone, len + 1);
    return true;
}

/* 0; -EINVAL; KHO_EADDRESS; -ENOENT: the map can't have a node of such a name. */
static int member_read(struct member *member, const struct kho_node_change *change)
{
    bool comes = change->verb == KHO_NODE_ADD || change->verb == KHO_NODE_REPLACE ||
                 change->verb == KHO_NODE_MOVE;
    if (change->verb < KHO_NODE_ADD || change->verb > KHO_NODE_MOVE)
        return -EINVAL;
    if (change->verb != KHO_NODE_BALANCE && !member_name(member->name, change->name))
        return change->verb == KHO_NODE_ADD || change->name == NULL ? -EINVAL : -ENOENT;
    if (change->verb == KHO_NODE_REPLACE && !member_name(member->by, change->by))
        return -EINVAL;
    if (comes) {
        struct address address;
        if (change->address == NULL ||
            address_parse(change->address, strlen(change->address), &address) != NULL)
            return -EINVAL;
        if (address_unusable(address.host) != NULL)
            return KHO_EADDRESS;
        memcpy(member->address, address.host, sizeof member->address);
        member->port = address.port;
    }
    member->verb = change->verb;
    member->weight = change->weight;
    member->force = change->force != 0;
    member->plan = change->plan != 0;
    member->rows_max = change->partitions_max;
    if (change->lost != NULL) {
        if (change->verb != KHO_NODE_HOME || !member->force ||
            strlen(change->lost) >= sizeof member->lost)
            return -EINVAL;
        for (struct address_list names = {.rest = change->lost}; address_list_next(&names);) {
            if (member->lost[0] != '\0')
                strcat(member->lost, ",");
            strncat(member->lost, names.item, names.len);
        }
    }
    return member_zone(member, change->zone) ? 0 : -EINVAL;
}

int client_member(struct client *client, const struct kho_node_change *change, uint32_t deadline_ms,
                  void *context, struct kho_now now, kho_call_id *ret_call)
{
    struct member *member = client_allocate_zeroed(client, sizeof *member);
    if (member == NULL)
        return -ENOMEM;
    int rc = member_read(member, change);
    if (rc != 0) {
        client_release(client, member);
        return rc;
    }
    return admin_call_submit(client, &member->base, &member_kind, CLIENT_MEMBER, deadline_ms,
                             context, now, ret_call);
}
