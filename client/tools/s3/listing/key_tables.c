/* key_tables.c: owns the key tables of a gateway, and a thread for each.
 *
 * A *catch-up* opens the feed at the table's cursor, and stores its pages until the feed has caught
 * up. The table then has every write that was acknowledged before the catch-up began (R9). The feed
 * is opened anew each time, because an open one pauses between rounds. Readers share a catch-up,
 * but only one that began after they arrived. A table also catches up every few seconds, so that
 * its cursor stays valid and erased keys leave it.
 *
 * If a catch-up fails, its readers get the error, and the table is kept for the next one. A table
 * is deleted if it is damaged or full, if its cursor is refused, if the bucket is gone or no longer
 * granted, if the gateway's certificate is refused, if it has not caught up for an hour, or if
 * another bucket needs its slot or its memory. Only a reader creates a new one. The cursor names
 * the cluster and the collection's id, so the feed refuses it once a restore, a mirror or a
 * take-over has given the bucket's name to another collection. */
#include "client/tools/s3/listing/key_tables.h"

#include <fcntl.h>
#include <pthread.h>
#include <semaphore.h>
#include <stdatomic.h>
#include <sys/file.h>
#include <unistd.h>

#include <internal/base/clock.h>
#include <internal/base/mutation.h>
#include <internal/program/logger.h>

#include "client/lib/object/head.h"
#include "client/tools/ops/base/directory.h"
#include "client/tools/ops/base/memory.h"
#include "client/tools/ops/copy/collection_name.h"
#include "client/tools/s3/listing/table_memory.h"
#include "client/tools/s3/protocol/xml.h"

#define DEFAULT_DIRECTORY "/dev/shm"
/* A table's file has the bucket's name and one of these suffixes, which have the same length. */
#define RECORDS_SUFFIX ".records-table"
#define OBJECTS_SUFFIX ".objects-table"

enum {
    SLOTS_MAX = 64,
    FILL_BYTES = 10 << 20, /* the feed's pages and the sorter, while a table is filled */
    FILLS_DIVISOR = 8,     /* this fraction of the tables' memory is set aside for that */
    READ_WAIT_MS = 10000,
    CATCH_UP_PERIOD_MS = 3000
};

/* The table of one bucket. While the slot is in use, it has a thread. */
struct key_slot {
    struct key_tables *tables;
    char name[COLLECTION_NAME_SIZE]; /* empty if the slot is free */
    bool objects;

    /* The lock of `tables` protects these members, except for the atomic ones. */
    pthread_cond_t wake; /* for the thread */
    unsigned readers;
    uint64_t read_ms;      /* when the latest reader arrived */
    uint64_t begun, ended; /* the numbers of catch-ups */
    uint64_t wanted;       /* the number of the latest catch-up that somebody needs */
    int status;            /* of the latest catch-up that has ended */
    atomic_bool discard;   /* the thread shall delete the table */
    atomic_uint_fast64_t bytes;

    /* Only the thread changes these members. While the slot can have readers, it holds `table_lock`
     * to write `table`. */
    pthread_mutex_t table_lock;
    struct key_table *table; /* NULL if there is none */
    struct kho_feed_cursor cursor;
    uint64_t progress_ms; /* when the table was opened, or has last stored a page */
};

struct key_tables {
    struct kho_blocking *client;
    const char *dir;
    int dir_fd; /* holds the lock of the directory; -1 if the tables are unnamed */
    pthread_mutex_t lock;
    pthread_cond_t changed; /* a catch-up has ended, or a slot has become free */
    sem_t fill_turns;       /* how many more tables may be filled at the same time */
    atomic_bool stopping;
    atomic_uint_fast64_t fills, catch_ups, failures, not_utf8;
    struct key_slot slots[SLOTS_MAX];
};

/* Waits for a signal, until `until_ms` at the latest. Returns false if that time has passed. */
static bool wait_until(struct key_tables *tables, pthread_cond_t *cond, uint64_t until_ms)
{
    struct timespec until = {(time_t)(until_ms / 1000), (long)(until_ms % 1000) * 1000000};
    return pthread_cond_clockwait(cond, &tables->lock, CLOCK_MONOTONIC, &until) != ETIMEDOUT;
}

/* --- Catching up ------------------------------------------------------------------------------ */

/* The caller holds `table_lock`, unless the slot's thread is ending. */
static void table_close(struct key_slot *slot, bool remove)
{
    key_table_close(slot->table, remove);
    slot->table = NULL;
    slot->bytes = 0;
}

static const char *table_error_text(const struct key_tables *tables, int error)
{
    if (error == KEY_TABLE_EDAMAGED)
        return "it is damaged; the next listing fills a new one";
    if (error == -ENOMEM)
        return "the key tables have used up their memory; give the machine or container more "
               "memory, or put --table-dir on a disk";
    if (error == -ENOSPC && tables->dir_fd < 0)
        return "it has no room; enlarge " DEFAULT_DIRECTORY " (--shm-size for a container, or an "
               "emptyDir in memory for a pod), or set --table-dir";
    if (error == -ENOSPC)
        return "it has no room; give --table-dir a larger file system";
    return kho_strerror(error);
}

static void log_table_error(const struct key_slot *slot, int error)
{
    logger_write(LEVEL_WARNING, "cannot use the key table of '%s' in %s: %s", slot->name,
                 slot->tables->dir, table_error_text(slot->tables, error));
}

static int table_open(struct key_slot *slot)
{
    char *file = ops_format("%s%s", slot->name, slot->objects ? OBJECTS_SUFFIX : RECORDS_SUFFIX);
    pthread_mutex_lock(&slot->table_lock);
    int error =
        key_table_open(slot->tables->dir_fd >= 0 ? file : NULL, &slot->table, &slot->cursor);
    pthread_mutex_unlock(&slot->table_lock);
    if (error != 0)
        log_table_error(slot, error);
    else if (!key_table_filled(slot->table))
        slot->tables->fills++;
    slot->progress_ms = clock_ms();
    free(file);
    return error;
}

/* Stores a change of a record that is not a head, if it is the marker of a multipart upload. */
static int upload_store(struct key_table *table, struct kho_result change)
{
    const uint8_t *end = memchr(change.key, KEY_TABLE_UPLOAD, change.key_len);
    if (end == NULL || end == change.key)
        return 0;
    struct object_key_fields fields = object_key_parse(change.key, change.key_len, end[-1]);
    if (fields.kind != OBJECT_KEY_MARKER || !object_id_is_multipart(&fields.upload))
        return 0;

    uint8_t key[KHO_KEY_MAX] = {KEY_TABLE_UPLOAD}; /* it has the length of the marker's key */
    memcpy(key + 1, fields.name.bytes, fields.name.len);
    memcpy(key + 2 + fields.name.len, fields.upload.bytes, sizeof fields.upload.bytes);
    change.key = key;
    return key_table_update(table, &change);
}

/* Stores a page of the feed together with its cursor. After an error, it deletes the table. */
static int table_store(struct key_slot *slot, const struct kho_completion *page)
{
    int error = 0;
    pthread_mutex_lock(&slot->table_lock);

    /* This does nothing except in mutation tests, which plant a bug here. */
    (void)KHO_MUTATION_RUN(cursor_before_page, slot->table, page);
    for (size_t i = 0; i < page->count && error == 0; i++) {
        const struct kho_result *change = &page->records[i];

        /* S3 can show only keys in UTF-8, so other records and heads are only counted. The
         * remaining keys are internal records of objects, such as the markers of uploads. */
        if (xml_is_utf8(change->key, change->key_len))
            error = key_table_update(slot->table, change);
        else if (!slot->objects || object_key_is_head(change->key, change->key_len))
            slot->tables->not_utf8 += !change->deleted;
        else
            error = upload_store(slot->table, *change);
    }

    if (error == 0)
        error = key_table_commit(slot->table, page->feed_cursor);
    slot->bytes = key_table_bytes(slot->table);
    if (error != 0) {
        log_table_error(slot, error);
        table_close(slot, true);
    }
    pthread_mutex_unlock(&slot->table_lock);

    slot->cursor = *page->feed_cursor;
    slot->progress_ms = clock_ms();
    return error;
}

static bool table_outdated(const struct key_slot *slot)
{
    return clock_ms() > slot->progress_ms + KEY_TABLES_OUTDATED_MS;
}

/* Returns 0, an error of the feed or the table, KHO_ECURSOR if the table is no longer wanted, or
 * KHO_ECLOSED if the gateway is stopping. */
static int catch_up(struct key_slot *slot)
{
    static _Atomic uint64_t feeds_opened;
    struct kho_blocking *client = slot->tables->client;

    /* For a feed, `count` is the longest value to deliver, so large chunks are skipped. `scan`
     * names the feed, and must be unique because all slots share the client. */
    const struct kho_request feed = {.operation = KHO_OP_FEED,
                                     .flags = KHO_REQUEST_HEADERS_ONLY,
                                     .collection = slot->name,
                                     .count = slot->objects ? OBJECT_HEAD_MAX : 0,
                                     .scan = ++feeds_opened,
                                     .feed_cursor = &slot->cursor};
    int error = slot->table == NULL ? table_open(slot) : 0;

    /* The memory that is set aside for filling tables suffices only for a few at a time. */
    bool fills = error == 0 && !key_table_filled(slot->table);
    while (fills && sem_wait(&slot->tables->fill_turns) != 0)
        KHO_ASSERT(errno == EINTR);

    for (bool done = false; error == 0 && !done;) {
        struct kho_completion page = {0};
        if (slot->discard || slot->tables->stopping)
            error = slot->discard ? KHO_ECURSOR : KHO_ECLOSED;
        else
            error = kho_blocking_call(client, &feed, &page);
        done = page.done;
        if (error == 0)
            error = table_store(slot, &page);
        else if (error == KHO_EDEADLINE && !table_outdated(slot))
            error = 0; /* on a slow link, only the same feed continues where it was */
        kho_completions_release(&page, 1);
    }

    kho_queue_scan_close(kho_blocking_queue(client), feed.scan);
    if (fills)
        sem_post(&slot->tables->fill_turns);
    return error;
}

/* Returns true if the feed's error shows that the cursor, the right or the bucket is gone. */
static bool invalidates_table(int error)
{
    return error == KHO_ECURSOR || kho_error_classify(error) == KHO_CLASS_DENIED ||
           error == KHO_ENOCOLLECTION || error == KHO_ECOLLECTIONGONE;
}

/* Runs a catch-up, and deletes the table if that shows it to be useless or forbidden. */
static int slot_catch_up(struct key_slot *slot)
{
    int error = catch_up(slot);
    if (slot->discard || invalidates_table(error) || table_outdated(slot)) {
        pthread_mutex_lock(&slot->table_lock);
        table_close(slot, true);
        slot->discard = false;
        pthread_mutex_unlock(&slot->table_lock);
    }
    slot->tables->catch_ups++;
    slot->tables->failures += error != 0;
    return error;
}

static bool slot_needed(const struct key_slot *slot)
{
    return !slot->tables->stopping && (slot->table != NULL || slot->readers > 0);
}

/* Discards the table that has had no reader for the longest time, so that its slot and its memory
 * become free. The caller holds the lock. */
static void slots_evict(struct key_tables *tables)
{
    struct key_slot *oldest = NULL;
    for (struct key_slot *slot = tables->slots; slot < tables->slots + SLOTS_MAX; slot++)
        if (slot->name[0] != '\0' && slot->readers == 0 &&
            (oldest == NULL || slot->read_ms < oldest->read_ms))
            oldest = slot;
    if (oldest == NULL)
        return;
    oldest->discard = true;
    pthread_cond_signal(&oldest->wake);
}

/* The slot's thread, which frees the slot when it ends. */
static void *slot_run(void *arg)
{
    struct key_slot *slot = arg;
    struct key_tables *tables = slot->tables;
    pthread_mutex_lock(&tables->lock);
    do {
        slot->begun++;
        pthread_mutex_unlock(&tables->lock);
        int status = slot_catch_up(slot);
        pthread_mutex_lock(&tables->lock);

        slot->ended = slot->begun;
        slot->status = status;
        if (status == -ENOMEM)
            slots_evict(tables); /* Idle tables must not keep this bucket out for ever. */
        pthread_cond_broadcast(&tables->changed);

        /* The next catch-up starts after the period, or earlier for a reader or an eviction. */
        uint64_t due_ms = clock_ms() + CATCH_UP_PERIOD_MS;
        while (slot_needed(slot) && slot->wanted <= slot->ended && !slot->discard &&
               wait_until(tables, &slot->wake, due_ms))
            continue;
    } while (slot_needed(slot));

    table_close(slot, false);

    /* An empty name marks the slot as free. */
    slot->name[0] = '\0';
    pthread_cond_broadcast(&tables->changed);
    pthread_mutex_unlock(&tables->lock);
    return NULL;
}

/* --- Reading ---------------------------------------------------------------------------------- */

/* Returns the bucket's slot. Returns NULL if it has none, and either none is free or no thread can
 * be started. A new slot begins a catch-up by itself. The caller holds the lock. */
static struct key_slot *slot_find(struct key_tables *tables, const char *name, bool objects)
{
    struct key_slot *unused = NULL;
    pthread_t thread;
    for (struct key_slot *slot = tables->slots; slot < tables->slots + SLOTS_MAX; slot++) {
        if (slot->name[0] == '\0')
            unused = slot;
        else if (strcmp(slot->name, name) == 0 && slot->objects == objects)
            return slot;
    }

    /* The new thread begins by taking the lock, so the slot can be filled in after its start. */
    if (unused == NULL || pthread_create(&thread, NULL, slot_run, unused) != 0)
        return NULL;
    pthread_detach(thread);
    snprintf(unused->name, sizeof unused->name, "%s", name);
    unused->objects = objects;
    unused->discard = false;
    unused->read_ms = unused->begun = unused->ended = unused->wanted = 0;
    return unused;
}

/* Waits for a catch-up that begins after this call, and returns its status or that of a later one.
 * The caller holds the lock. */
static int slot_await(struct key_slot *slot, uint64_t until_ms)
{
    uint64_t wanted = slot->wanted = slot->begun + 1;
    if (KHO_MUTATION(catch_up_skipped) && slot->ended > 0)
        return slot->status;
    if (KHO_MUTATION(earlier_catch_up_shared) && slot->begun > slot->ended)
        wanted = slot->begun;
    pthread_cond_signal(&slot->wake);
    while (slot->ended < wanted)
        if (!wait_until(slot->tables, &slot->tables->changed, until_ms))
            return -ETIMEDOUT;
    return slot->status;
}

int key_tables_acquire(struct key_tables *tables, const struct kho_collection_info *bucket,
                       struct key_slot **ret_slot)
{
    uint64_t until_ms = clock_ms() + READ_WAIT_MS;
    struct key_slot *slot;
    pthread_mutex_lock(&tables->lock);
    while ((slot = slot_find(tables, bucket->name, bucket->objects)) == NULL) {
        slots_evict(tables);
        if (!wait_until(tables, &tables->changed, until_ms)) {
            pthread_mutex_unlock(&tables->lock);
            return -EBUSY;
        }
    }

    slot->readers++;
    slot->read_ms = clock_ms();
    int error = slot_await(slot, until_ms);
    if (error == KHO_ECURSOR || error == KEY_TABLE_EDAMAGED)
        error = slot_await(slot, until_ms); /* this fills a new table */
    pthread_mutex_unlock(&tables->lock);

    if (error != 0)
        key_slot_release(slot);
    else
        *ret_slot = slot;
    return error;
}

/* If the table was replaced after the reader's catch-up, the new one is as good once it is filled,
 * because it was begun later. */
int key_slot_scan(struct key_slot *slot, const uint8_t *from, size_t from_len,
                  bool (*visit)(const struct key_row *row, void *arg), void *arg)
{
    pthread_mutex_lock(&slot->table_lock);
    bool filled = slot->table != NULL && key_table_filled(slot->table);
    int error = filled ? key_table_scan(slot->table, from, from_len, visit, arg) : -ETIMEDOUT;
    if (filled && error != 0) {
        log_table_error(slot, error);
        slot->discard = true;
    }
    pthread_mutex_unlock(&slot->table_lock);
    return error;
}

void key_slot_release(struct key_slot *slot)
{
    struct key_tables *tables = slot->tables;
    pthread_mutex_lock(&tables->lock);
    slot->readers--;
    pthread_cond_signal(&slot->wake);
    pthread_mutex_unlock(&tables->lock);
}

/* --- The set of tables ------------------------------------------------------------------------ */

/* Gives a slot to each table in the directory, so that none keeps erased or forbidden keys. A table
 * that cannot get a slot is deleted. */
static int tables_resume(struct key_tables *tables)
{
    struct path_list files = {0};
    int error = directory_list(tables->dir, "?*" RECORDS_SUFFIX, &files);
    size_t records = files.count;
    if (error == 0)
        error = directory_list(tables->dir, "?*" OBJECTS_SUFFIX, &files);

    pthread_mutex_lock(&tables->lock);
    for (size_t i = 0; i < files.count; i++) {
        const char *file = strrchr(files.paths[i], '/') + 1;

        /* Both suffixes have the same length. */
        char *name = ops_format("%.*s", (int)(strlen(file) - strlen(RECORDS_SUFFIX)), file);
        if (strlen(name) >= COLLECTION_NAME_SIZE || slot_find(tables, name, i >= records) == NULL)
            unlink(files.paths[i]);
        free(name);
    }
    pthread_mutex_unlock(&tables->lock);

    path_list_fini(&files);
    return error;
}

static int directory_open(struct key_tables *tables)
{
    int error = directory_create(tables->dir);
    if (error != 0)
        return error;
    tables->dir_fd = open(tables->dir, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    if (tables->dir_fd < 0 || access(tables->dir, W_OK) != 0 ||
        flock(tables->dir_fd, LOCK_EX | LOCK_NB) != 0)
        return -errno;
    return 0;
}

/* Divides the memory between the tables and the work of filling them. */
static void memory_divide(struct key_tables *tables, uint64_t memory_bytes)
{
    uint64_t fills = kho_min(kho_max(memory_bytes / FILLS_DIVISOR / FILL_BYTES, 1), SLOTS_MAX);
    sem_init(&tables->fill_turns, 0, (unsigned)fills);
    table_memory_limit(tables->dir, memory_bytes - kho_min(memory_bytes, fills * FILL_BYTES));
}

int key_tables_create(struct kho_blocking *client, const char *dir, uint64_t memory_bytes,
                      struct key_tables **ret_tables, struct ops_error *error)
{
    struct key_tables *tables = abort_if_null(calloc(1, sizeof *tables));
    tables->client = client;
    tables->dir = dir != NULL ? dir : DEFAULT_DIRECTORY;
    tables->dir_fd = -1;
    pthread_mutex_init(&tables->lock, NULL);
    pthread_cond_init(&tables->changed, NULL);
    for (struct key_slot *slot = tables->slots; slot < tables->slots + SLOTS_MAX; slot++) {
        slot->tables = tables;
        pthread_cond_init(&slot->wake, NULL);
        pthread_mutex_init(&slot->table_lock, NULL);
    }

    key_table_set_directory(tables->dir);
    int status = dir != NULL ? directory_open(tables) : 0;
    memory_divide(tables, memory_bytes);
    if (status == 0 && dir != NULL)
        status = tables_resume(tables);
    if (status == 0) {
        *ret_tables = tables;
        return 0;
    }

    key_tables_destroy(tables);
    return ops_fail(error, status, "cannot keep key tables in %s: %s; choose another --table-dir",
                    dir, status == -EWOULDBLOCK ? "another gateway uses it" : kho_strerror(status));
}

void key_tables_destroy(struct key_tables *tables)
{
    if (tables == NULL)
        return;
    pthread_mutex_lock(&tables->lock);
    tables->stopping = true;
    for (struct key_slot *slot = tables->slots; slot < tables->slots + SLOTS_MAX; slot++) {
        pthread_cond_signal(&slot->wake);
        while (slot->name[0] != '\0')
            pthread_cond_wait(&tables->changed, &tables->lock);
    }
    pthread_mutex_unlock(&tables->lock);

    sem_destroy(&tables->fill_turns);
    key_table_set_directory(NULL);
    if (tables->dir_fd >= 0)
        close(tables->dir_fd);
    free(tables);
}

void key_tables_delete(const char *dir)
{
    struct path_list files = {0};
    int fd = dir != NULL ? open(dir, O_RDONLY | O_DIRECTORY | O_CLOEXEC) : -1;
    if (fd < 0)
        return;
    if (flock(fd, LOCK_EX | LOCK_NB) == 0) { /* The patterns also match the journals. */
        (void)directory_list(dir, "?*" RECORDS_SUFFIX "*", &files);
        (void)directory_list(dir, "?*" OBJECTS_SUFFIX "*", &files);
    }
    for (size_t i = 0; i < files.count; i++)
        unlink(files.paths[i]);
    path_list_fini(&files);
    close(fd);
}

struct key_tables_stats key_tables_stats(struct key_tables *tables)
{
    struct key_tables_stats stats = {.fills = tables->fills,
                                     .catch_ups = tables->catch_ups,
                                     .failures = tables->failures,
                                     .not_utf8 = tables->not_utf8};
    for (struct key_slot *slot = tables->slots; slot < tables->slots + SLOTS_MAX; slot++) {
        stats.count += slot->bytes > 0;
        stats.bytes += slot->bytes;
    }
    return stats;
}
