/* roster.h: which records of one partition a scan owes its caller, each by tag and version.
 *
 * A table of fixed size with open addressing. A tag's first seat rises with the tag, so a listing
 * fills the table front to back, and a record that comes in any order costs one miss of the
 * processor's cache. Nothing is ever removed: a record that was given is ticked off. A zeroed
 * roster has no seats, and is good for every call. */
#ifndef KHO_CLIENT_ROSTER_H
#define KHO_CLIENT_ROSTER_H

#include "client/base/context.h"

struct roster_seat {
    uint64_t tag_high;
    uint64_t counter; /* 0: the seat is free */
    uint32_t writer;
    uint8_t tag_low;
    bool given;
};

struct roster {
    struct roster_seat *seats;
    uint32_t seat_count;
    uint32_t entered, owed; /* records; of them, those that aren't ticked off */
};

#define ROSTER_RECORDS_MAX (1u << 26)

/* The memory for so many records, ROSTER_RECORDS_MAX at most: 30 bytes each. */
size_t roster_bytes(uint32_t records);
/* 0, or -ENOMEM. */
int roster_init(struct client *client, struct roster *roster, uint32_t records);
void roster_fini(struct client *client, struct roster *roster);

/* The record is owed from now on; a tag that is there keeps its version. False: no seat is left for
 * it. */
bool roster_enter(struct roster *roster, struct key_tag tag, struct version version);
bool roster_owes(const struct roster *roster, struct key_tag tag);
/* True, once, if this very version is owed. */
bool roster_tick(struct roster *roster, struct key_tag tag, struct version version);
/* Fetches towards the processor's cache what these three will read. */
void roster_prefetch(const struct roster *roster, struct key_tag tag);

#endif
