/* mailbox.c: the mailboxes, the published map and the shard states (mailbox.h).
 *
 * One mutex protects all mailboxes, which is enough because all operations are rare. Each mailbox
 * has an eventfd, and another one signals state changes. The highest and the lowest epoch of the
 * shards' maps are atomic, because every step reads them without the mutex. A thread that reads a
 * stale epoch is woken again by its eventfd.
 *
 * The log lines about the node as a whole are written here, because no single shard knows when
 * they are due. */
#include "node/io/mailbox.h"

#include <errno.h>
#include <pthread.h>
#include <stdatomic.h>
#include <sys/eventfd.h>
#include <unistd.h>

#include <internal/program/logger.h>
#include <internal/proto/map_changes.h>

struct handoff {
    struct queue link;
    struct arrival arrival;
};

struct mailbox {
    struct mailbox_commands commands;
    struct queue handoffs;
    bool closed;    /* the shard has ended */
    uint64_t epoch; /* the epoch of the shard's current map */
    int event_fd;
};

struct mailboxes {
    pthread_mutex_t lock; /* protects the fields below that change and are not atomic */
    uint32_t shards;
    int state_fd;
    struct mailbox_summary summary;
    uint32_t unhealthy; /* the number of shards and threads that are reported as unhealthy */
    uint8_t *map;
    size_t map_len;
    _Atomic uint64_t newest_epoch, lowest_epoch; /* of all shards; written under the lock */
    struct credentials *credentials;
    struct keyring keyring;
    _Atomic bool certificate_rejected;
    _Atomic uint64_t failed_handshakes;
    struct mailbox boxes[];
};

/* --- Lifecycle -------------------------------------------------------------------------------- */

int mailbox_create(uint32_t shards, const struct keyring *keyring, struct mailboxes **ret_mailboxes)
{
    struct mailboxes *mailboxes =
        calloc(1, sizeof *mailboxes + shards * sizeof mailboxes->boxes[0]);
    if (mailboxes == NULL)
        return -ENOMEM;

    pthread_mutex_init(&mailboxes->lock, NULL);
    mailboxes->shards = shards;
    mailboxes->keyring = *keyring;

    /* The loop continues after an error, because mailbox_destroy() needs every mailbox
     * initialised. */
    mailboxes->state_fd = eventfd(0, EFD_CLOEXEC | EFD_NONBLOCK);
    int error = mailboxes->state_fd < 0 ? -errno : 0;
    for (uint32_t i = 0; i < shards; i++) {
        struct mailbox *box = &mailboxes->boxes[i];
        queue_init(&box->handoffs);
        box->event_fd = eventfd(0, EFD_CLOEXEC | EFD_NONBLOCK);
        if (box->event_fd < 0 && error == 0)
            error = -errno;
    }

    if (error != 0) {
        mailbox_destroy(mailboxes);
        return error;
    }
    *ret_mailboxes = mailboxes;
    return 0;
}

void mailbox_destroy(struct mailboxes *mailboxes)
{
    if (mailboxes == NULL)
        return;

    struct arrival arrival;
    for (uint32_t i = 0; i < mailboxes->shards; i++) {
        while (mailbox_next_socket(mailboxes, i, &arrival)) {
            close(arrival.fd);
            tls_destroy(arrival.tls);
        }
        if (mailboxes->boxes[i].event_fd >= 0)
            close(mailboxes->boxes[i].event_fd);
    }

    if (mailboxes->state_fd >= 0)
        close(mailboxes->state_fd);
    pthread_mutex_destroy(&mailboxes->lock);
    credentials_unref(mailboxes->credentials);
    explicit_bzero(&mailboxes->keyring, sizeof mailboxes->keyring);
    free(mailboxes->map);
    free(mailboxes);
}

uint32_t mailbox_shards(const struct mailboxes *mailboxes)
{
    return mailboxes->shards;
}

/* --- Messages --------------------------------------------------------------------------------- */

static struct mailbox *mailbox_of(struct mailboxes *mailboxes, uint32_t shard)
{
    KHO_ASSERT(shard < mailboxes->shards);
    return &mailboxes->boxes[shard];
}

static void wake(int event_fd)
{
    uint64_t one = 1;
    ssize_t written = write(event_fd, &one, sizeof one);
    (void)written; /* the write fails only if the eventfd is already readable */
}

int mailbox_eventfd(const struct mailboxes *mailboxes, uint32_t shard)
{
    KHO_ASSERT(shard < mailboxes->shards);
    return mailboxes->boxes[shard].event_fd;
}

void mailbox_collect(struct mailboxes *mailboxes, uint32_t shard,
                     struct mailbox_commands *ret_commands)
{
    struct mailbox *box = mailbox_of(mailboxes, shard);
    pthread_mutex_lock(&mailboxes->lock);
    *ret_commands = box->commands;
    box->commands.accept = box->commands.new_keys = box->commands.tune = false;
    pthread_mutex_unlock(&mailboxes->lock);
}

bool mailbox_next_socket(struct mailboxes *mailboxes, uint32_t shard, struct arrival *ret_arrival)
{
    pthread_mutex_lock(&mailboxes->lock);
    struct queue *link = queue_pop(&mailbox_of(mailboxes, shard)->handoffs);
    pthread_mutex_unlock(&mailboxes->lock);
    if (link == NULL)
        return false;
    struct handoff *handoff = KHO_CONTAINER_OF(link, struct handoff, link);
    *ret_arrival = handoff->arrival;
    free(handoff);
    return true;
}

bool mailbox_hand_over(struct mailboxes *mailboxes, uint32_t shard, const struct arrival *arrival)
{
    struct mailbox *box = mailbox_of(mailboxes, shard);
    struct handoff *handoff = malloc(sizeof *handoff);
    if (handoff == NULL)
        return false;
    *handoff = (struct handoff){.arrival = *arrival};
    queue_init(&handoff->link);

    pthread_mutex_lock(&mailboxes->lock);
    bool taken = !box->closed;
    if (taken)
        queue_push(&box->handoffs, &handoff->link);
    pthread_mutex_unlock(&mailboxes->lock);

    if (taken)
        wake(box->event_fd);
    else
        free(handoff);
    return taken;
}

void mailbox_send_accept(struct mailboxes *mailboxes, uint32_t shard)
{
    struct mailbox *box = mailbox_of(mailboxes, shard);
    pthread_mutex_lock(&mailboxes->lock);
    box->commands.accept = true;
    pthread_mutex_unlock(&mailboxes->lock);
    wake(box->event_fd);
}

void mailbox_send_stop(struct mailboxes *mailboxes)
{
    pthread_mutex_lock(&mailboxes->lock);
    for (uint32_t i = 0; i < mailboxes->shards; i++)
        mailboxes->boxes[i].commands.stop = true;
    pthread_mutex_unlock(&mailboxes->lock);
    for (uint32_t i = 0; i < mailboxes->shards; i++)
        wake(mailboxes->boxes[i].event_fd);
}

void mailbox_send_tuning(struct mailboxes *mailboxes, const struct shard_tuning *tuning)
{
    pthread_mutex_lock(&mailboxes->lock);
    for (uint32_t i = 0; i < mailboxes->shards; i++) {
        mailboxes->boxes[i].commands.tune = true;
        mailboxes->boxes[i].commands.tuning = *tuning;
    }
    pthread_mutex_unlock(&mailboxes->lock);
    for (uint32_t i = 0; i < mailboxes->shards; i++)
        wake(mailboxes->boxes[i].event_fd);
}

/* --- The cluster map -------------------------------------------------------------------------- */

uint64_t mailbox_epoch_newest(const struct mailboxes *mailboxes)
{
    return atomic_load_explicit(&mailboxes->newest_epoch, memory_order_relaxed);
}

uint64_t mailbox_epoch_lowest(const struct mailboxes *mailboxes)
{
    return atomic_load_explicit(&mailboxes->lowest_epoch, memory_order_relaxed);
}

/* Recomputes the lowest epoch, and returns true if it rose. The caller holds the lock. */
static bool lowest_update(struct mailboxes *mailboxes)
{
    uint64_t lowest = UINT64_MAX;
    for (uint32_t i = 0; i < mailboxes->shards; i++)
        lowest = kho_min(lowest, mailboxes->boxes[i].epoch);
    bool risen = lowest > mailbox_epoch_lowest(mailboxes);
    atomic_store_explicit(&mailboxes->lowest_epoch, lowest, memory_order_relaxed);
    return risen;
}

/* Logs how `map` differs from the encoded map `old`, which is NULL if the node had none. */
static void map_log(const uint8_t *old, size_t old_len, const struct map *map)
{
    char changes[MAP_CHANGES_TEXT_SIZE];
    struct map before;
    bool known = old != NULL && map_decode(old, old_len, &before) == 0;
    map_changes_describe(known ? &before : NULL, map, changes);
    logger_write(LEVEL_INFO, "cluster map updated to epoch %llu: %s",
                 (unsigned long long)map->epoch, changes);
}

bool mailbox_publish_map(struct mailboxes *mailboxes, uint32_t shard, const struct map *map,
                         bool received)
{
    uint8_t *copy = malloc(map->length);
    if (copy == NULL)
        return false;
    memcpy(copy, map->bytes, map->length);

    pthread_mutex_lock(&mailboxes->lock);
    bool newer = map->epoch > mailbox_epoch_newest(mailboxes);
    size_t old_len = mailboxes->map_len;
    if (newer) {
        uint8_t *old = mailboxes->map;
        mailboxes->map = copy;
        mailboxes->map_len = map->length;
        atomic_store_explicit(&mailboxes->newest_epoch, map->epoch, memory_order_relaxed);
        copy = old;
    }
    mailbox_of(mailboxes, shard)->epoch = map->epoch;
    bool risen = lowest_update(mailboxes);
    pthread_mutex_unlock(&mailboxes->lock);

    /* If the map was newer, `copy` is now the one that it has replaced. */
    if (newer && received)
        map_log(copy, old_len, map);
    free(copy);

    /* The other shards must adopt a newer map. A higher lowest epoch matters to a shard that waits
     * until all have stored its map. */
    for (uint32_t i = 0; (newer || risen) && i < mailboxes->shards; i++)
        wake(mailboxes->boxes[i].event_fd);
    return true;
}

uint8_t *mailbox_map_copy(struct mailboxes *mailboxes, size_t *ret_length)
{
    pthread_mutex_lock(&mailboxes->lock);
    uint8_t *copy = mailboxes->map != NULL ? malloc(mailboxes->map_len) : NULL;
    if (copy != NULL) {
        memcpy(copy, mailboxes->map, mailboxes->map_len);
        *ret_length = mailboxes->map_len;
    }
    pthread_mutex_unlock(&mailboxes->lock);
    return copy;
}

/* --- TLS -------------------------------------------------------------------------------------- */

void mailbox_publish_credentials(struct mailboxes *mailboxes, struct credentials *credentials)
{
    pthread_mutex_lock(&mailboxes->lock);
    struct credentials *old = mailboxes->credentials;
    mailboxes->credentials = credentials_ref(credentials);
    pthread_mutex_unlock(&mailboxes->lock);
    credentials_unref(old);
    atomic_store(&mailboxes->certificate_rejected, false);
    for (uint32_t i = 0; i < mailboxes->shards; i++)
        wake(mailboxes->boxes[i].event_fd);
}

struct credentials *mailbox_credentials(struct mailboxes *mailboxes)
{
    pthread_mutex_lock(&mailboxes->lock);
    struct credentials *credentials = mailboxes->credentials;
    if (credentials != NULL)
        credentials_ref(credentials);
    pthread_mutex_unlock(&mailboxes->lock);
    return credentials;
}

void mailbox_reject_certificate(struct mailboxes *mailboxes)
{
    atomic_store(&mailboxes->certificate_rejected, true);
}

bool mailbox_certificate_rejected(const struct mailboxes *mailboxes)
{
    return atomic_load(&mailboxes->certificate_rejected);
}

void mailbox_count_failed_handshake(struct mailboxes *mailboxes)
{
    atomic_fetch_add(&mailboxes->failed_handshakes, 1);
}

uint64_t mailbox_failed_handshakes(const struct mailboxes *mailboxes)
{
    return atomic_load(&mailboxes->failed_handshakes);
}

/* --- Encryption ------------------------------------------------------------------------------- */

void mailbox_publish_keyring(struct mailboxes *mailboxes, const struct keyring *keyring)
{
    pthread_mutex_lock(&mailboxes->lock);
    mailboxes->keyring = *keyring;
    for (uint32_t i = 0; i < mailboxes->shards; i++)
        mailboxes->boxes[i].commands.new_keys = true;
    pthread_mutex_unlock(&mailboxes->lock);
    for (uint32_t i = 0; i < mailboxes->shards; i++)
        wake(mailboxes->boxes[i].event_fd);
}

void mailbox_keyring(struct mailboxes *mailboxes, struct keyring *ret_keyring)
{
    pthread_mutex_lock(&mailboxes->lock);
    *ret_keyring = mailboxes->keyring;
    pthread_mutex_unlock(&mailboxes->lock);
}

/* --- Shard states ----------------------------------------------------------------------------- */

int mailbox_state_eventfd(const struct mailboxes *mailboxes)
{
    return mailboxes->state_fd;
}

void mailbox_report_state(struct mailboxes *mailboxes, uint32_t shard, enum mailbox_state state,
                          uint64_t records, int result)
{
    struct mailbox *box = mailbox_of(mailboxes, shard);
    KHO_ASSERT(state == MAILBOX_SERVING || state == MAILBOX_ENDED);

    pthread_mutex_lock(&mailboxes->lock);
    if (state == MAILBOX_SERVING) {
        mailboxes->summary.serving++;
        mailboxes->summary.records += records;
    } else {
        KHO_ASSERT(!box->closed);
        box->closed = true;
        box->epoch = UINT64_MAX; /* so that other shards do not wait for this one to store a map */
        lowest_update(mailboxes);
        mailboxes->summary.ended++;
        if (mailboxes->summary.result == 0)
            mailboxes->summary.result = result;
    }
    pthread_mutex_unlock(&mailboxes->lock);
    wake(mailboxes->state_fd);
}

void mailbox_report_health(struct mailboxes *mailboxes, bool healthy)
{
    pthread_mutex_lock(&mailboxes->lock);
    KHO_ASSERT(!healthy || mailboxes->unhealthy > 0);
    uint32_t unhealthy = healthy ? --mailboxes->unhealthy : ++mailboxes->unhealthy;
    pthread_mutex_unlock(&mailboxes->lock);
    if (unhealthy == 0)
        logger_write(LEVEL_INFO, "the node is healthy again");
}

void mailbox_summary(struct mailboxes *mailboxes, struct mailbox_summary *ret_summary)
{
    pthread_mutex_lock(&mailboxes->lock);
    *ret_summary = mailboxes->summary;
    pthread_mutex_unlock(&mailboxes->lock);
}
