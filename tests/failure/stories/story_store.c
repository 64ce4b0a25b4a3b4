/* story_store.c: stories of one shard's store on an in-memory disk. The store is created, filled,
 * compacted, recycled, scrubbed, stopped, killed, hit by power cuts, and restarted.
 *
 * Each write is identified by its version counter, and is refused, accepted or acknowledged. While
 * failures are injected, a read may fail, but it must never return a refused write, a version older
 * than an acknowledged one, or wrong bytes. After the failure has ended and the store has
 * restarted, every acknowledged write must be present. After disk failures, the store may respond
 * "unknown" (R2) if it also reports itself as damaged. After allocation failures, it may not. */
#include "tests/failure/stories/stories.h"

#include "tests/lib/node/store_rig.h"

#include <errno.h>

enum { KEYS = 24, WRITES = 24 };

enum written { WRITE_REFUSED, WRITE_ACCEPTED, WRITE_ACKED };

struct write {
    uint32_t len;
    enum written end;
    uint64_t sequence;
    uint64_t start_count;
};

struct fixture {
    struct rig rig;
    uint64_t start_count; /* number of starts so far */
    bool over;            /* failure injection has ended */
    bool corrupt;         /* the story has corrupted the disk */
    uint64_t epoch;
    uint64_t promised; /* the highest counter of a promise that could be reported */
    struct write writes[2][KEYS][WRITES];
    uint32_t counts[2][KEYS];
};

static const uint64_t T0 = 1700000000000ull << KHO_COUNTER_TIME_BITS;

/* --- The disk and time ------------------------------------------------------------------------ */

static bool late(const struct op *op)
{
    return failure_chance(FAILURE_LATENESS, op->kind) != 0;
}

/* Completes the delayed ops, and all ops that follow from them. */
static void catch_up(struct fixture *d)
{
    rig_run(&d->rig);
    for (int i = 0; i < 10000 && d->rig.held_count > 0; i++) {
        rig_release(&d->rig);
        rig_run(&d->rig);
    }
    if (d->rig.held_count > 0)
        failure_violation("the delayed ops did not complete");
}

/* Marks the writes that are now durable as acknowledged. */
static void note_durable(struct fixture *d)
{
    uint64_t durable = store_durable(d->rig.store);
    for (uint32_t i = 0; i < 2 * KEYS; i++)
        for (uint32_t k = 0; k < d->counts[i % 2][i / 2]; k++) {
            struct write *w = &d->writes[i % 2][i / 2][k];
            if (w->end == WRITE_ACCEPTED && w->start_count == d->start_count &&
                w->sequence <= durable)
                w->end = WRITE_ACKED;
        }
}

static void run(struct fixture *d)
{
    rig_run(&d->rig);
    note_durable(d);
}

static void pass(struct fixture *d, uint32_t times)
{
    for (uint32_t i = 0; i < times; i++) {
        rig_pass(&d->rig, 20);
        note_durable(d);
    }
}

/* --- Starting and stopping -------------------------------------------------------------------- */

static void destroy_store(struct fixture *d)
{
    struct rig *rig = &d->rig;
    store_destroy(rig->store);
    rig->store = NULL;
    rig->held_count = 0;
    if (rig->env.memory_bytes != 0)
        failure_violation("%llu bytes are still allocated after store_destroy()",
                          (unsigned long long)rig->env.memory_bytes);
    failure_check_heap();
}

/* Starts the store, after a power cut if `power` is set. Returns true if it is serving. */
static bool start(struct fixture *d, bool power)
{
    struct rig *rig = &d->rig;
    struct file_found files[MEMORY_FILES];
    destroy_store(d);
    if (power)
        memory_disk_crash(&rig->disk);
    else
        medium_close_all(&rig->disk.medium);
    size_t count = memory_disk_list(&rig->disk, files, MEMORY_FILES);
    env_init(&rig->env, rig->options.memory_max, rig->options.seed);
    d->start_count++;
    int error = store_create(&rig->options, &rig->env, &rig->store);
    if (error != 0) {
        failure_check_status(error, "store_create");
        rig->store = NULL;
        destroy_store(d);
        return false;
    }
    store_start(rig->store, files, count, rig->now);
    catch_up(d);
    for (int i = 0; i < 3 && store_phase(rig->store) == STORE_STARTING; i++)
        pass(d, 100); /* it may have to wait for memory */
    catch_up(d);
    if (store_phase(rig->store) == STORE_STARTING)
        failure_violation("recovery did not finish");
    return store_phase(rig->store) == STORE_READY;
}

static bool has_map(struct fixture *d)
{
    return store_map(d->rig.store) != NULL && store_map_self(d->rig.store) >= 0;
}

/* Installs a map, with retries because the first attempt may fail. */
static void install_map(struct fixture *d)
{
    for (int tries = 0; tries < 4 && !has_map(d); tries++) {
        struct store_done done;
        bool ended;
        rig_map_build(&d->rig, d->epoch, 0, 1);
        int status =
            store_map_set(d->rig.store, d->rig.map, d->rig.map_bytes, d, 0, d->rig.now, &ended);
        failure_check_status(status, "store_map_set");
        catch_up(d);
        bool reported = status != 0 || ended;
        for (int i = 0; i < 5; i++) {
            while (store_next_done(d->rig.store, &done)) {
                failure_check_status(done.status, "a map installation");
                reported |= done.kind == STORE_DONE_MAP;
            }
            pass(d, 60);
        }
        if (!reported)
            failure_violation("store_map_set() never reported its result");
    }
}

static void end_failure(struct fixture *d)
{
    failure_end();
    d->over = true;
    if (d->rig.store != NULL)
        catch_up(d);
}

/* Restarts the store until it is serving and has a map. If the injected failure prevents that, it
 * ends the injection early. */
static void restart(struct fixture *d, bool power)
{
    bool ok = start(d, power);
    for (int tries = 0; tries < 2 && !ok; tries++)
        ok = start(d, false);
    if (ok)
        install_map(d);
    if (ok && has_map(d))
        return;
    end_failure(d);
    if (!start(d, false))
        failure_violation("the store did not start after the failure ended: %s", d->rig.last_event);
    install_map(d);
    if (!has_map(d))
        failure_violation("cannot install a map after the failure ended");
}

static void stop(struct fixture *d)
{
    store_stop(d->rig.store, d->rig.now);
    run(d);
    if (d->rig.held_count > 0 && store_phase(d->rig.store) == STORE_STOPPED)
        failure_violation("the store stopped with ops in flight");
    catch_up(d);
    note_durable(d);
    if (store_phase(d->rig.store) != STORE_STOPPED)
        failure_violation("the store did not stop");
}

/* --- Records ---------------------------------------------------------------------------------- */

static uint64_t seed_of(uint32_t collection, uint32_t number, uint32_t version)
{
    return (uint64_t)collection << 40 | (uint64_t)number << 20 | version;
}

static void put(struct fixture *d, uint32_t collection, uint32_t number, uint32_t len)
{
    struct rig_key key = rig_key(collection, number);
    uint32_t *count = &d->counts[collection - 1][number];
    KHO_ASSERT(*count < WRITES);
    struct write *w = &d->writes[collection - 1][number][*count];
    uint32_t version = (*count)++;
    *w = (struct write){.len = len, .start_count = d->start_count};
    int status = rig_put(&d->rig, &key, T0 + version, seed_of(collection, number, version), len,
                         false, &w->sequence);
    failure_check_status(status, "store_write");
    w->end = status == 0 ? WRITE_ACCEPTED : WRITE_REFUSED;
}

/* Returns true if `read` holds the value of the given write. Unlike rig_check(), it does not abort
 * on a mismatch. */
static bool holds(const struct store_read *read, const struct rig_key *key, uint64_t seed,
                  uint32_t len)
{
    struct kho_random random;
    const struct record *r = &read->record;
    if (r->key_len != key->key_len || memcmp(r->key, key->key, key->key_len) != 0)
        return false;
    if (len == RIG_TOMBSTONE)
        return read->state == WIRE_TOMBSTONE;
    if (read->state != WIRE_PRESENT || r->raw_len != len || r->stored_len != len)
        return false;
    kho_random_init(&random, seed);
    for (uint32_t i = 0; i < len; i++) {
        uint8_t byte = i / 32 % 2 == 0 ? 'k' : (uint8_t)(kho_random_next(&random) >> 56);
        if (r->value[i] != byte)
            return false;
    }
    return true;
}

/* Checks that a read of the key agrees with the writes. If `must` is set, the read must also
 * succeed, unless the story corrupted the disk, or disk failures left the store damaged or suspect.
 */
static void check(struct fixture *d, uint32_t collection, uint32_t number, bool must)
{
    struct rig_key key = rig_key(collection, number);
    const struct write *writes = d->writes[collection - 1][number];
    uint32_t count = d->counts[collection - 1][number], least = 0;
    struct store *store = d->rig.store;
    struct store_read read = {.collection = key.collection,
                              .partition = key.partition,
                              .hash = key.hash,
                              .key = key.key,
                              .key_len = key.key_len};
    struct store_done done;
    for (uint32_t i = 0; i < count; i++)
        if (writes[i].end == WRITE_ACKED)
            least = i + 1;
    if (!store_read(store, &read, d->rig.now)) {
        catch_up(d);
        if (!store_next_done(store, &done) || done.read != &read)
            failure_violation("a read did not complete");
    }
    failure_check_status(read.status, "a read");
    bool unsure = store_markers(store, NULL, 0) > 0 || store_suspect(store);
    bool excused = !must || d->corrupt || (failure_is(FAILURE_DISK) && unsure);
    if (read.status != 0 && !excused)
        failure_violation("key %u.%u cannot be read after the failure ended: %d", collection,
                          number, read.status);
    /* A suspect shard does not vote (R3), so it is allowed to have lost acknowledged writes. */
    if (store_suspect(store))
        least = 0;
    if (read.status == 0 && read.state == WIRE_ABSENT && least > 0)
        failure_violation("key %u.%u is absent; write %u of it was acknowledged", collection,
                          number, least - 1);
    if (read.status == 0 && read.state != WIRE_ABSENT) {
        uint64_t version = read.record.version.counter - T0;
        if (version >= count || writes[version].end == WRITE_REFUSED)
            failure_violation("key %u.%u has version %llu, which was refused", collection, number,
                              (unsigned long long)version);
        if (version + 1 < least)
            failure_violation("key %u.%u has version %llu; %u was acknowledged", collection, number,
                              (unsigned long long)version, least - 1);
        if (!holds(&read, &key, seed_of(collection, number, (uint32_t)version),
                   writes[version].len))
            failure_violation("key %u.%u: wrong bytes", collection, number);
    }
    store_read_end(store, &read);
}

static void check_all(struct fixture *d, bool must)
{
    for (uint32_t i = 0; i < 2 * KEYS; i++)
        check(d, 1 + i % 2, i / 2, must);
}

static void fill(struct fixture *d, uint32_t rounds, uint32_t bytes)
{
    for (uint32_t round = 0; round < rounds; round++)
        for (uint32_t i = 0; i < KEYS; i++) {
            if (round > 0 && i % 8 == 7)
                continue;
            put(d, 1, i, i % 11 == 5 && round % 2 == 1 ? RIG_TOMBSTONE : bytes + i * 17);
            put(d, 2, i, 300);
            if (i % 5 == 4)
                run(d);
        }
    run(d);
}

/* Checks that the last promise is still kept, and asks for one that needs a new promise mark. */
static void promise(struct fixture *d)
{
    struct rig_key key = rig_key(RIG_CAS, 1);
    uint64_t counter = rig_prepare(&d->rig, rig_prepare_request(&key, 0)).promise;
    if (counter < d->promised)
        failure_violation("a promise was forgotten");
    counter = kho_max(counter, T0) + version_counter_at(60000);
    if (rig_prepare(&d->rig, rig_prepare_request(&key, counter)).refusal != WIRE_PROMISED)
        return;
    catch_up(d);
    int status = store_mark_status(d->rig.store, counter + 1);
    if (status == -EAGAIN)
        failure_violation("the promise mark was neither stored nor reported as failed");
    if (status == 0)
        d->promised = counter;
}

/* --- Stories ---------------------------------------------------------------------------------- */

static struct fixture *begin(void)
{
    struct fixture *d = calloc(1, sizeof *d);
    KHO_ASSERT(d != NULL);
    rig_init(&d->rig);
    d->rig.options.segment_bytes = 1u << 20;
    d->rig.options.memory_max = 64u << 20;
    d->rig.options.compact_dead_percent = 20;
    d->rig.options.commits_max = 2;
    d->rig.options.footer_entries = 20;
    d->rig.holds = late;
    d->epoch = 1;
    return d;
}

static void end(struct fixture *d)
{
    end_failure(d);
    check_all(d, false);
    if (failure_is(FAILURE_NODE_HEAP) && store_failed(d->rig.store) != 0)
        failure_violation("the shard still rejects writes although memory is available again");
    for (int power = 0; power < 2; power++) {
        if (!start(d, power))
            failure_violation("the store did not start after the failure ended: %s",
                              d->rig.last_event);
        install_map(d);
        check_all(d, true);
        if (failure_is(FAILURE_NODE_HEAP) && !d->corrupt &&
            (store_markers(d->rig.store, NULL, 0) > 0 || store_suspect(d->rig.store)))
            failure_violation("an allocation failure was mistaken for corruption");
        fill(d, 1, 2000);
        pass(d, 20);
        check_all(d, true);
        if (store_failed(d->rig.store) != 0)
            failure_violation("writes fail after the failure ended: %s", d->rig.last_event);
    }
    stop(d);
    destroy_store(d);
    memory_disk_fini(&d->rig.disk);
    free(d);
}

/* Creates and fills a store, gives promises, and restarts it after a power cut, a clean stop and a
 * kill. */
void story_store_starts(void)
{
    struct fixture *d = begin();
    d->rig.third_collection = true;
    failure_begin();
    restart(d, false);
    fill(d, 2, 500);
    pass(d, 10);
    check_all(d, false);
    promise(d);
    restart(d, true);
    promise(d);
    check_all(d, false);
    put(d, 1, 3, 400000);
    run(d);
    check(d, 1, 3, false);
    fill(d, 2, 3000);
    pass(d, 10);
    stop(d);
    restart(d, false);
    promise(d);
    fill(d, 1, 100);
    restart(d, false);
    check_all(d, false);
    end(d);
}

/* Overwrites records until compaction reclaims segments and their files are reused, while the scrub
 * runs. */
void story_store_compacts(void)
{
    struct fixture *d = begin();
    d->rig.zstd = true;
    restart(d, false);
    fill(d, 8, 16000);
    stop(d);
    d->rig.options.compact_rate = 1ull << 30;
    d->rig.options.scrub_ms = 100;
    failure_begin();
    restart(d, false);
    pass(d, 30);
    fill(d, 6, 12000);
    pass(d, 30);
    check_all(d, false);
    fill(d, 5, 9000);
    pass(d, 30);
    check_all(d, false);
    /* Disk space is low for a while, so the store deletes the files that it kept for reuse. */
    d->rig.disk.free_bytes = 2u << 20;
    pass(d, 80);
    fill(d, 1, 9000);
    d->rig.disk.free_bytes = 1ull << 40;
    pass(d, 80);
    check_all(d, false);
    end(d);
}

/* Marks all acknowledged writes as merely accepted, so that later checks allow them to be missing.
 * A damage marker was cleared without a repair, so the records that it stood for may be permanently
 * lost. */
static void stop_expecting_acknowledged(struct fixture *d)
{
    for (uint32_t i = 0; i < 2 * KEYS; i++)
        for (uint32_t k = 0; k < d->counts[i % 2][i / 2]; k++) {
            struct write *w = &d->writes[i % 2][i / 2][k];
            if (w->end == WRITE_ACKED)
                *w =
                    (struct write){.len = w->len, .end = WRITE_ACCEPTED, .start_count = UINT64_MAX};
        }
}

/* Flips bits in sealed and unsealed segments. Reads, recovery, compaction and the scrub find the
 * corruption; damage markers are created and cleared. */
void story_store_corruption(void)
{
    struct fixture *d = begin();
    restart(d, false);
    fill(d, 8, 16000);
    stop(d);
    d->corrupt = true;
    for (uint64_t id = 1; id <= 4; id++) {
        struct inode *file = memory_disk_file(&d->rig.disk, FILE_SEGMENT, id);
        for (uint64_t at = 70000; file != NULL && at < file->used; at += 130000)
            memory_disk_flip(file, at, 0x10);
    }
    d->rig.options.compact_rate = 1ull << 30;
    d->rig.options.scrub_ms = 100;
    failure_begin();
    restart(d, false);
    check_all(d, false);
    pass(d, 30);
    restart(d, true);
    fill(d, 2, 12000);
    pass(d, 60);
    check_all(d, false);
    d->epoch = 2;
    rig_map_build(&d->rig, d->epoch, 0, 1);
    bool ended;
    struct store_done done;
    failure_check_status(
        store_map_set(d->rig.store, d->rig.map, d->rig.map_bytes, d, 0, d->rig.now, &ended),
        "store_map_set");
    catch_up(d);
    struct wire_marker marker;
    for (int i = 0; i < 40 && store_markers(d->rig.store, &marker, 1) > 0; i++) {
        failure_check_status(
            store_marker_clear(d->rig.store, marker.id, marker.first_partition, d, 0),
            "store_marker_clear");
        stop_expecting_acknowledged(d);
        catch_up(d);
    }
    while (store_next_done(d->rig.store, &done))
        failure_check_status(done.status, "clearing a damage marker");
    check_all(d, false);
    end(d);
}
