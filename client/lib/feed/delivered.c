/* delivered.c: owns the two arrays of delivered versions (delivered.h). Nothing here can fail. */
#include "client/lib/feed/delivered.h"

enum { DELIVERED_CAPACITY_MIN = 256 };

void delivered_fini(struct client *client, struct delivered *delivered)
{
    client_release(client, delivered->previous.versions);
    client_release(client, delivered->current.versions);
}

struct version delivered_find(const struct delivered *delivered, struct position position)
{
    const struct delivered_round *round = &delivered->previous;
    uint32_t low = 0, high = round->count;
    while (low < high) {
        uint32_t middle = low + (high - low) / 2;
        int order = position_compare(round->versions[middle].position, position);
        if (order == 0)
            return round->versions[middle].version;
        if (order < 0)
            low = middle + 1;
        else
            high = middle;
    }
    return (struct version){0};
}

static bool round_grow(struct client *client, struct delivered_round *round)
{
    uint32_t capacity = round->capacity == 0 ? DELIVERED_CAPACITY_MIN : 2 * round->capacity;
    if (capacity > DELIVERED_MAX)
        return false;
    struct delivered_version *versions = client_grow(
        client, round->versions, round->count * sizeof *versions, capacity * sizeof *versions);
    if (versions == NULL)
        return false;
    round->versions = versions;
    round->capacity = capacity;
    return true;
}

void delivered_add(struct client *client, struct delivered *delivered, struct position position,
                   struct version version)
{
    struct delivered_round *round = &delivered->current;
    KHO_ASSERT(round->count == 0 ||
               position_compare(round->versions[round->count - 1].position, position) < 0);
    if (round->count < round->capacity || round_grow(client, round))
        round->versions[round->count++] = (struct delivered_version){position, version};
}

void delivered_end_round(struct delivered *delivered)
{
    struct delivered_round spare = delivered->previous;
    delivered->previous = delivered->current;
    delivered->current = spare;
    delivered->current.count = 0;
}
