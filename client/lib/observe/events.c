/* events.c: owns the rules for when a client logs an event, and the events' texts.
 *
 * There is no queue of events. After each step, client_next_event() compares the client's state
 * with what it has reported before, and describes the first difference. Events therefore need no
 * memory, and a thousand failures in one step cause one event.
 *
 * The rate limit can delay the report of an outage. That needs no timer, because the attempts to
 * reach a peer that is down cause further steps. */
#include "client/lib/observe/events.h"

#include <inttypes.h>
#include <stdarg.h>

#include <internal/base/quantities.h>

#include "client/lib/rpc/cause.h"

/* The shortest time between two reports that the same peer is down. */
#define EVENTS_OUTAGE_QUIET_NS (30000 * MS_NS)
/* A problem that has not occurred for this long is over, and is reported again if it returns. */
#define EVENTS_INCIDENT_QUIET_NS (60000 * MS_NS)

/* --- Changes of state ------------------------------------------------------------------------- */

/* Returns true if the problem has occurred since the last check and `quiet_until_ns` is past. */
static bool incident_began(struct incident *incident, uint64_t now_ns)
{
    if (incident->count == incident->seen)
        return false;
    bool began = now_ns >= incident->quiet_until_ns;
    incident->seen = incident->count;
    incident->quiet_until_ns = now_ns + EVENTS_INCIDENT_QUIET_NS;
    return began;
}

/* Returns true if the client must now log that the peer is down. */
static bool outage_began(struct outage *outage, bool down, uint64_t now_ns)
{
    if (!down || outage->reported || now_ns < outage->quiet_until_ns)
        return false;
    outage->reported = true;
    outage->quiet_until_ns = now_ns + EVENTS_OUTAGE_QUIET_NS;
    return true;
}

/* Returns true if the client must now log that the peer is up again. */
static bool outage_ended(struct outage *outage, bool up)
{
    if (!up || !outage->reported)
        return false;
    outage->reported = false;
    return true;
}

/* --- Events ----------------------------------------------------------------------------------- */

struct event_head {
    const char *code;
    enum kho_event_level level;
    int error;
    const char *node; /* NULL if the event is not about a node */
};

/* Fills in the event, except for its time, and returns true. */
__attribute__((format(printf, 3, 4))) static bool
event_make(struct kho_event *ret_event, struct event_head head, const char *format, ...)
{
    va_list args;
    *ret_event = (struct kho_event){.level = (int)head.level, .error = head.error};
    snprintf(ret_event->code, sizeof ret_event->code, "%s", head.code);
    snprintf(ret_event->node, sizeof ret_event->node, "%s", head.node != NULL ? head.node : "");
    va_start(args, format);
    vsnprintf(ret_event->message, sizeof ret_event->message, format, args);
    va_end(args);
    return true;
}

static bool next_map_event(struct client *client, struct kho_event *ret_event)
{
    const struct map *map = &client->map;
    if (map->epoch <= client->observed.reported_epoch)
        return false;
    client->observed.reported_epoch = map->epoch;
    return event_make(ret_event, (struct event_head){"map_changed", KHO_EVENT_INFO, 0, NULL},
                      "the client uses the cluster map of epoch %" PRIu64, map->epoch);
}

static bool next_node_event(struct client *client, struct endpoint *endpoint,
                            struct kho_event *ret_event)
{
    static const struct {
        const char *code, *what;
        int error;
    } kinds[NODE_INCIDENTS] = {
        [NODE_FULL] = {"node_refuses_writes", "refuses writes", KHO_EFULL},
        [NODE_NO_SPACE] = {"node_refuses_writes", "refuses writes", KHO_ENOSPACE},
        [NODE_READ_ONLY] = {"node_refuses_writes", "refuses writes", KHO_EREADONLY},
        [NODE_DAMAGED] = {"replica_damaged", "cannot supply a record", KHO_EDAMAGED},
        [NODE_NO_AUDIT] = {"node_cannot_audit", "refuses audited requests", KHO_EAUDIT}};
    struct node_observations *observed = &endpoint->observed;
    uint64_t now_ns = client->observed.now.mono_ns;
    const char *name = endpoint->name;
    struct endpoint_text node;

    int cause = endpoint_unavailable_cause(client, endpoint);
    if (outage_began(&observed->outage, cause != 0, now_ns))
        return event_make(
            ret_event, (struct event_head){"node_down", KHO_EVENT_WARNING, cause, name},
            "%s is unreachable: %s", endpoint_format(endpoint, &node),
            cause_describe(cause, endpoint_series(endpoint), &(struct mismatch_text){0}));
    if (outage_ended(&observed->outage, cause == 0 && endpoint_connected(endpoint)))
        return event_make(ret_event, (struct event_head){"node_up", KHO_EVENT_INFO, 0, name},
                          "%s is reachable again", endpoint_format(endpoint, &node));

    for (size_t i = 0; i < NODE_INCIDENTS; i++)
        if (incident_began(&observed->incidents[i], now_ns))
            return event_make(
                ret_event,
                (struct event_head){kinds[i].code, KHO_EVENT_WARNING, kinds[i].error, name},
                "%s %s: %s", endpoint_format(endpoint, &node), kinds[i].what,
                cause_sentence(kinds[i].error));
    return false;
}

/* Examines the nodes only after a change, or at the end of a rate limit, because that takes a walk
 * over all sessions. */
static bool next_event_of_any_node(struct client *client, struct kho_event *ret_event)
{
    uint64_t now_ns = client->observed.now.mono_ns, check_ns = CLIENT_NEVER;
    if (now_ns < client->observed.nodes_check_ns)
        return false;

    for (uint32_t i = 0; i < client->endpoint_count; i++) {
        if (next_node_event(client, client->endpoints[i], ret_event))
            return true;

        uint64_t quiet_until_ns = client->endpoints[i]->observed.outage.quiet_until_ns;
        if (quiet_until_ns > now_ns)
            check_ns = kho_min(check_ns, quiet_until_ns);
    }

    client->observed.nodes_check_ns = check_ns;
    return false;
}

static bool next_write_event(struct client_observations *observed, struct kho_event *ret_event)
{
    const char *node = observed->lagging_node;
    if (incident_began(&observed->abandoned, observed->now.mono_ns))
        return event_make(
            ret_event, (struct event_head){"writes_abandoned", KHO_EVENT_WARNING, 0, node},
            "some writes are durable on a quorum but did not reach %s%s; 'kho repair' copies them",
            node[0] != '\0' ? "node " : "all replicas", node);
    if (incident_began(&observed->in_doubt, observed->now.mono_ns))
        return event_make(
            ret_event, (struct event_head){"writes_in_doubt", KHO_EVENT_ERROR, KHO_EINDOUBT, NULL},
            "some writes may or may not be stored; retry them with their tokens");
    return false;
}

static bool next_etcd_event(struct client_observations *observed, struct kho_event *ret_event)
{
    int error = observed->etcd_error;

    /* If the first member was silent, only the next one can show the real cause. */
    bool is_explained = observed->etcd_outage.reported &&
                        observed->etcd_reported_error == KHO_EETCDUNREACHABLE &&
                        (error == KHO_EETCDTLS || error == KHO_EETCDREFUSED);
    if (is_explained || outage_began(&observed->etcd_outage, error != 0, observed->now.mono_ns)) {
        observed->etcd_reported_error = error;
        return event_make(ret_event,
                          (struct event_head){"etcd_down", KHO_EVENT_WARNING, error, NULL},
                          "etcd is unusable, which prevents only changes of the cluster map: %s",
                          cause_sentence(error == KHO_EETCDUNREACHABLE ? -ETIMEDOUT : error));
    }
    if (outage_ended(&observed->etcd_outage, error == 0))
        return event_make(ret_event, (struct event_head){"etcd_up", KHO_EVENT_INFO, 0, NULL},
                          "etcd is usable again");
    return false;
}

bool client_next_event(struct client *client, struct kho_event *ret_event)
{
    struct client_observations *observed = &client->observed;
    bool found = next_map_event(client, ret_event) || next_event_of_any_node(client, ret_event) ||
                 next_write_event(observed, ret_event) || next_etcd_event(observed, ret_event);
    if (found)
        ret_event->time_ms = observed->now.wall_ms;
    return found;
}
