/* roster.c: the seats of a roster (roster.h).
 *
 * A tag sits at its first seat or behind it, before the next free one. The way is bounded, so that
 * tags which were chosen to fall together are turned away and cost no time. */
#include "client/scan/pending_set.h"

/* With a fifth of the seats free, tags that come in their order go two seats on average. */
enum { ROSTER_WAY_MAX = 64 };

static uint32_t seats_for(uint32_t records)
{
    KHO_ASSERT(records <= ROSTER_RECORDS_MAX);
    return records + (records + 3) / 4;
}

size_t roster_bytes(uint32_t records)
{
    return seats_for(records) * sizeof(struct roster_seat);
}

int roster_init(struct client *client, struct roster *roster, uint32_t records)
{
    struct roster_seat *seats = client_allocate_zeroed(client, roster_bytes(records));
    if (seats == NULL)
        return -ENOMEM;
    *roster = (struct roster){.seats = seats, .seat_count = seats_for(records)};
    return 0;
}

void roster_fini(struct client *client, struct roster *roster)
{
    client_release(client, roster->seats);
    *roster = (struct roster){0};
}

static uint32_t seat_first(const struct roster *roster, struct key_tag tag)
{
    return (uint32_t)((tag.high >> 32) * roster->seat_count >> 32);
}

/* The tag's seat, or the free one that it would get, or NULL. */
static struct roster_seat *seat_find(const struct roster *roster, struct key_tag tag)
{
    uint32_t at = seat_first(roster, tag);
    for (uint64_t left = kho_min(roster->seat_count, ROSTER_WAY_MAX); left > 0; left--) {
        struct roster_seat *seat = &roster->seats[at];
        if (seat->counter == 0 || (seat->tag_high == tag.high && seat->tag_low == tag.low))
            return seat;
        at = at + 1 < roster->seat_count ? at + 1 : 0;
    }
    return NULL;
}

static bool seat_owed(const struct roster_seat *seat)
{
    return seat != NULL && seat->counter != 0 && !seat->given;
}

bool roster_enter(struct roster *roster, struct key_tag tag, struct version version)
{
    struct roster_seat *seat = seat_find(roster, tag);
    KHO_ASSERT(version.counter != 0);
    if (seat == NULL || seat->counter != 0)
        return seat != NULL;
    *seat = (struct roster_seat){.tag_high = tag.high,
                                 .counter = version.counter,
                                 .writer = version.writer,
                                 .tag_low = tag.low};
    roster->entered++;
    roster->owed++;
    return true;
}

bool roster_owes(const struct roster *roster, struct key_tag tag)
{
    return seat_owed(seat_find(roster, tag));
}

bool roster_tick(struct roster *roster, struct key_tag tag, struct version version)
{
    struct roster_seat *seat = seat_find(roster, tag);
    if (!seat_owed(seat) || seat->counter != version.counter || seat->writer != version.writer)
        return false;
    seat->given = true;
    roster->owed--;
    return true;
}

void roster_prefetch(const struct roster *roster, struct key_tag tag)
{
    enum { LINE_SEATS = 3 }; /* so far on begins the next line of the cache */
    if (roster->seat_count == 0)
        return;
    uint32_t at = seat_first(roster, tag);
    kho_prefetch_write(&roster->seats[at]);
    kho_prefetch_write(&roster->seats[kho_min(at + LINE_SEATS, roster->seat_count - 1)]);
}
