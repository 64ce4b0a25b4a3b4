/* list_window.c: owns the window of the listings of groups, and the held ones (list_window.h).
 *
 * A listing is held only while another runs, whose end then gives out the turns. Nothing here can
 * fail. */
#include "client/lib/scan/list_window.h"

#include "client/lib/base/quorum.h"
#include "client/lib/rpc/routing.h"

static struct list_ticket *ticket_at(struct queue *link)
{
    return KHO_CONTAINER_OF(link, struct list_ticket, link);
}

static const struct call *call_at(struct queue *link)
{
    return ticket_at(link)->call;
}

static bool is_full(const struct list_window *listings, struct kho_now now)
{
    return congestion_window_full(&listings->window, now.mono_ns) &&
           !KHO_MUTATION(listings_unlimited);
}

static void ticket_start(struct list_window *listings, struct list_ticket *ticket,
                         struct kho_now now)
{
    listings->window.load += WINDOW_REQUEST_BYTES;
    ticket->state = TICKET_RUNNING;
    ticket->started_ns = now.mono_ns;
}

struct window_attempt list_window_attempt(const struct client *client,
                                          const struct list_ticket *ticket, struct kho_now now)
{
    return (struct window_attempt){
        .started_ns = ticket->started_ns,
        .timeout_ns = patience_timeout_ns(&client->patience, ticket->call, now.mono_ns),
        .bytes = WINDOW_REQUEST_BYTES};
}

bool list_window_enter(struct client *client, struct list_ticket *ticket, struct call *call,
                       struct kho_now now)
{
    struct list_window *listings = &client->listings;
    ticket->call = call;

    if (ticket->state == TICKET_NONE && is_full(listings, now)) {
        congestion_window_note_held(&listings->window, now.mono_ns);
        queue_push(&listings->held.fresh, &ticket->link);
        ticket->state = TICKET_HELD;
        client->observed.held++;
    } else if (ticket->state == TICKET_NONE) {
        ticket_start(listings, ticket, now);
    }

    if (ticket->state == TICKET_HELD)
        call_timer_set(client, call, call->deadline_ns);
    return ticket->state == TICKET_RUNNING;
}

/* Returns the earliest time at which a listing may go to the session's shard. A paced session has
 * one request at a time, and its response begins the next pause, so the caller must poll. */
static uint64_t session_reopen_ns(const struct session *session, struct kho_now now)
{
    const struct congestion_window *window = &session->windows[TRAFFIC_READS];
    if (congestion_window_mode(window, now.mono_ns) != WINDOW_PACED)
        return 0;
    return kho_max(window->reopen_ns,
                   session->inflight_count > 0 ? now.mono_ns + KHO_SHORT_QUEUE_NS : 0);
}

/* Returns the first time at which a quorum of the partition's shards is not pausing. */
static uint64_t pause_end_ns(const struct client *client, uint32_t partition, uint32_t replicas,
                             struct kho_now now)
{
    uint16_t nodes[REPLICA_INDEXES_MAX];
    struct placements placements;
    uint32_t count = placements_nodes(&client->map, partition, replicas, nodes, &placements);

    /* Each pass admits the shards whose pause ends next. */
    for (uint64_t end_ns = now.mono_ns;;) {
        uint64_t next_ns = CLIENT_NEVER;
        replica_mask_t open = 0;
        for (uint32_t k = 0; k < count; k++) {
            const struct session *session =
                client->endpoints[nodes[k]]->sessions[routing_shard(client, nodes[k], partition)];
            uint64_t reopen_ns = session != NULL ? session_reopen_ns(session, now) : 0;
            if (reopen_ns <= end_ns)
                open |= replica_bit(k);
            else
                next_ns = kho_min(next_ns, reopen_ns);
        }

        if (next_ns == CLIENT_NEVER || placements_have_quorum(placements, open))
            return end_ns;
        end_ns = next_ns;
    }
}

bool list_window_pauses(struct client *client, struct list_ticket *ticket, uint32_t partition,
                        uint32_t replicas, struct kho_now now)
{
    struct call *call = ticket->call;
    uint64_t end_ns = pause_end_ns(client, partition, replicas, now);
    if (end_ns == now.mono_ns || KHO_MUTATION(listings_never_pause))
        return false;

    /* The listings of other partitions need its place. */
    list_window_leave(client, ticket, KHO_EBUSY, now);
    client->observed.held++;

    bool hopeless = patience_is_hopeless(&client->patience, call, end_ns);
    call_timer_set(client, call, hopeless ? call->deadline_ns : end_ns);
    return true;
}

/* Tells the window and the callers' patience how a listing has ended. */
static void note_end(struct client *client, const struct list_ticket *ticket, int status,
                     struct kho_now now)
{
    bool cancelled = status == KHO_ECANCELED;
    bool failed = (cancelled || status == KHO_EDEADLINE) &&
                  patience_note_failure(&client->patience, ticket->call, cancelled, now.mono_ns);
    if (ticket->state != TICKET_RUNNING)
        return;

    struct window_attempt attempt = list_window_attempt(client, ticket, now);
    if (failed) {
        attempt.timeout_ns = now.mono_ns - ticket->call->started_ns;
        congestion_window_note_timeout(&client->listings.window, attempt, now.mono_ns);
    } else if (status == 0) {
        congestion_window_note_success(&client->listings.window, attempt, 0, now.mono_ns);
    }
}

void list_window_leave(struct client *client, struct list_ticket *ticket, int status,
                       struct kho_now now)
{
    struct list_window *listings = &client->listings;
    if (ticket->state == TICKET_NONE)
        return;

    note_end(client, ticket, status, now);
    if (ticket->state == TICKET_HELD)
        queue_remove(&ticket->link);
    else
        listings->window.load -= WINDOW_REQUEST_BYTES;
    ticket->state = TICKET_NONE;

    while (!is_full(listings, now)) {
        struct queue *link =
            held_queue_next(&listings->held, &client->patience, call_at, now.mono_ns);
        if (link == NULL)
            break;

        queue_remove(link);
        ticket_start(listings, ticket_at(link), now);
        call_timer_set(client, ticket_at(link)->call, now.mono_ns);
    }
}
