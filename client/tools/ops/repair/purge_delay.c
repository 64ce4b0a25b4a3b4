/* purge_delay.c: see purge_delay.h. Backups change the record by compare-and-swap, and drop the
 * lines that have expired. */
#include "client/tools/ops/repair/purge_delay.h"

#include <inttypes.h>
#include <stdio.h>

#include <internal/base/base.h>
#include <internal/base/clock.h>

#include "client/tools/ops/cluster/reserved.h"

#define DELAY_KEY    HEALTH_PREFIX_BACKUP "unfinished:"
#define DELAY_LINE   "%" PRIx64 " %" PRIu64 "\n"
#define DELAY_MAX_MS (PURGE_DELAY_DAYS * UINT64_C(86400000))

enum { LINES_MAX = 256, TEXT_SIZE = 40 * (LINES_MAX + 1), WRITE_ATTEMPTS = 5, TIMEOUT_MS = 2000 };

struct delays {
    struct waited_status waited;
    struct kho_version version;
    uint64_t expired_ms; /* earlier times do not count */
    struct delay {
        uint64_t id, since_ms;
    } items[LINES_MAX];
    size_t count;
};

static void result_cb(struct kho *client, const struct kho_result *result, size_t count, void *arg)
{
    struct delays *delays = arg;
    char text[TEXT_SIZE] = "", *at = text;
    (void)count;
    if (result->status == 0 && result->value != NULL)
        memcpy(text, result->value, kho_min(result->value_len, sizeof text - 1));

    /* Services can write the record, so a time counts only if it is near the present. */
    for (size_t i = 0; i < LINES_MAX; i++) {
        uint64_t id = strtoull(at, &at, 16), since_ms = strtoull(at, &at, 10);
        if (since_ms > delays->expired_ms && since_ms < delays->expired_ms + 2 * DELAY_MAX_MS)
            delays->items[delays->count++] = (struct delay){id, since_ms};
    }

    delays->version = result->version;
    waited_status_cb(client, result->status, &delays->waited);
}

static int delays_read(struct delays *delays, struct connection *connection, uint32_t timeout_ms)
{
    const struct kho_item item = reserved_item(DELAY_KEY, NULL);
    uint64_t now_ms;
    if (kho_cluster_date(connection->client, &now_ms) != 0)
        now_ms = wall_clock_ms();
    *delays = (struct delays){.expired_ms = now_ms - kho_min(now_ms, DELAY_MAX_MS)};
    int rc = kho_get(connection->client, HEALTH_COLLECTION, &item, 1, timeout_ms, result_cb, delays,
                     NULL);
    return connection_await(connection, rc, &delays->waited);
}

static int try_set(struct connection *connection, struct delay own)
{
    struct delays delays;
    char text[TEXT_SIZE] = "";
    size_t len = 0;
    int rc = delays_read(&delays, connection, connection->deadline_ms);
    if (rc != 0 && rc != KHO_ENOTFOUND)
        return rc;

    /* Keep the lines of the other points, and replace this point's. The time 0 only removes it. */
    for (const struct delay *one = delays.items; one < delays.items + delays.count; one++)
        if (one->id != own.id)
            len +=
                (size_t)snprintf(text + len, sizeof text - len, DELAY_LINE, one->id, one->since_ms);
    if (own.since_ms != 0)
        snprintf(text + len, sizeof text - len, DELAY_LINE, own.id, own.since_ms);

    /* Other backups change the same record, so the write is conditional. */
    struct kho_item item = reserved_item(DELAY_KEY, text);
    item.condition = rc == 0 ? KHO_IF_VERSION : KHO_IF_ABSENT;
    item.version = rc == 0 ? delays.version : (struct kho_version){0};

    /* result_cb() also serves the put, and appends to the list, which may be full. */
    delays.count = 0;
    rc = kho_put(connection->client, HEALTH_COLLECTION, &item, 1, connection->deadline_ms,
                 result_cb, &delays, NULL);
    return connection_await(connection, rc, &delays.waited);
}

void purge_delay_set(struct connection *connection, uint64_t id, uint64_t since_ms)
{
    for (unsigned i = 0; i < WRITE_ATTEMPTS; i++)
        if (try_set(connection, (struct delay){id, since_ms}) != KHO_ECHANGED)
            return;
}

uint64_t purge_delay_get(struct connection *connection)
{
    struct delays delays;
    uint64_t since_ms = UINT64_MAX;
    if (!connection_has_collection(connection, HEALTH_COLLECTION))
        return 0;
    int rc =
        delays_read(&delays, connection, (uint32_t)kho_min(connection->deadline_ms, TIMEOUT_MS));
    if (rc != 0 && rc != KHO_ENOTFOUND)
        return delays.expired_ms;

    for (size_t i = 0; i < delays.count; i++)
        since_ms = kho_min(since_ms, delays.items[i].since_ms);
    return delays.count > 0 ? since_ms : 0;
}
