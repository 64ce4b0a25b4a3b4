/* list_window.c: owns the window of the listings of groups, and the held ones (list_window.h).
 *
 * A listing is held only while another runs, whose end then gives out the turns. Nothing here can
 * fail. */
#include "client/lib/scan/list_window.h"

enum { QUEUE_MIN = 4 }; /* fewer running listings are no queue */

static struct list_ticket *ticket_at(struct queue *link)
{
    return KHO_CONTAINER_OF(link, struct list_ticket, link);
}

static bool ticket_is_stale(struct queue *link, uint64_t now_ns)
{
    const struct call *call = ticket_at(link)->call;
    return held_is_stale(call->deadline_ns, call_timeout_ns(call), now_ns);
}

static bool is_full(const struct list_window *listings, struct kho_now now)
{
    return congestion_window_full(&listings->window, listings->window.sent, now.mono_ns) &&
           !KHO_MUTATION(listings_unlimited);
}

static void ticket_start(struct list_window *listings, struct list_ticket *ticket,
                         struct kho_now now)
{
    listings->window.sent++;
    ticket->state = TICKET_RUNNING;
    ticket->started_ns = now.mono_ns;
}

bool list_window_enter(struct client *client, struct list_ticket *ticket, struct call *call,
                       struct kho_now now)
{
    struct list_window *listings = &client->listings;
    ticket->call = call;

    if (ticket->state == TICKET_NONE && is_full(listings, now)) {
        congestion_window_prolong(&listings->window, now.mono_ns);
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

/* Adjusts the window to how a running listing has ended. */
static void note_end(struct list_window *listings, const struct list_ticket *ticket, int status,
                     struct kho_now now)
{
    struct congestion_window *window = &listings->window;
    uint64_t took_ns = now.mono_ns - kho_min(ticket->started_ns, now.mono_ns);
    uint64_t timeout_ns = call_timeout_ns(ticket->call);

    /* A single listing that is slow or hangs must not hold back those of other groups. */
    if (window->sent < QUEUE_MIN && now.mono_ns >= window->limited_until_ns) {
        if (status == 0)
            (void)congestion_suspected(&listings->baseline, took_ns, timeout_ns, now.mono_ns);
        return;
    }

    /* A listing that has started late says nothing about the shards. */
    if (status == KHO_EDEADLINE && took_ns >= timeout_ns / 2)
        congestion_window_note_loss(window, window->sent, now.mono_ns);
    if (status != 0)
        return;

    if (congestion_suspected(&listings->baseline, took_ns, timeout_ns, now.mono_ns))
        congestion_window_impose(window, window->sent, now.mono_ns);
    congestion_window_note_success(window, window->sent, took_ns, timeout_ns, now.mono_ns);
}

void list_window_leave(struct client *client, struct list_ticket *ticket, int status,
                       struct kho_now now)
{
    struct list_window *listings = &client->listings;
    if (ticket->state == TICKET_NONE)
        return;

    if (status == KHO_EDEADLINE)
        listings->failing_until_ns = now.mono_ns + 2 * call_timeout_ns(ticket->call);
    if (ticket->state == TICKET_HELD) {
        queue_remove(&ticket->link);
    } else {
        note_end(listings, ticket, status, now);
        listings->window.sent--;
    }
    ticket->state = TICKET_NONE;

    bool failing = now.mono_ns < listings->failing_until_ns;
    struct queue *link;
    while (!is_full(listings, now) &&
           (link = held_queue_next(&listings->held, failing, ticket_is_stale, now.mono_ns)) !=
               NULL) {
        queue_remove(link);
        ticket_start(listings, ticket_at(link), now);
        call_timer_set(client, ticket_at(link)->call, now.mono_ns);
    }
}
