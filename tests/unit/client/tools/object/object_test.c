/* object_test.c: checks the reader, the writers and the sweep on an in-memory stand-in for libkho's
 * queue. The stand-in can fail any request, or run other clients just before it. */
#include <errno.h>
#include <search.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stdlib.h>
#include <unistd.h>

#include <cmocka.h>

#include <internal/api/event.h>
#include <internal/api/repair.h>
#include <internal/base/clock.h>
#include <internal/base/object_summary.h>
#include <internal/base/quantities.h>
#include <internal/proto/key.h>
#include <kho/object.h>

#include "client/lib/object/commit.h"
#include "client/tools/object/sweep.h"
#include "client/tools/object/upload.h"

enum { RECORDS_MAX = 21000, CALLS_MAX = 16 };

/* --- The stand-in ----------------------------------------------------------------------------- */

struct stored {
    struct object_key key;
    uint8_t *value; /* NULL for a tombstone */
    size_t len;
    uint64_t counter;
};

enum fault {
    FAULT_NONE,
    FAULT_REFUSED,
    FAULT_DOUBT_APPLIED,
    FAULT_DOUBT_LOST,
    FAULT_UNDECIDABLE,
    FAULT_TIMEOUT
};

static struct cluster {
    struct stored *records[RECORDS_MAX];
    size_t count;
    void *tree;
    uint64_t counter;
    uint64_t age_ms; /* the nodes' time, and so new versions, lie this far in the past */
    struct kho_collection_info collection;
    struct kho_completion calls[CALLS_MAX];
    unsigned requests, full_listings, gets, discard_events;
    unsigned at; /* the request with this number gets `fault`, or is preceded by `intruder` */
    enum fault fault;
    void (*intruder)(void);
    bool keeps_schedule, has_schedule; /* the sweep stores its schedule in the next member */
    struct sweep_schedule schedule;
    unsigned cancel_at; /* a sweep is cancelled once there have been this many requests, unless 0 */
    size_t page_records; /* the limit of a page of KHO_OP_LIST, or 0 */
    size_t listed;       /* the records in all such pages */
} cluster;

static struct object_store store;
static const struct object_name NAME = {"42/scan", 7};
static uint8_t data[6 * MIB];

static int stored_compare(const void *a, const void *b)
{
    const struct object_key *x = a, *y = b;
    return x->len != y->len ? (int)x->len - (int)y->len : memcmp(x->bytes, y->bytes, x->len);
}

static struct stored *stored_find(const void *key, size_t len)
{
    struct stored *wanted = calloc(1, sizeof *wanted);
    wanted->key.len = len;
    memcpy(wanted->key.bytes, key, len);
    struct stored *found = *(struct stored **)tsearch(wanted, &cluster.tree, stored_compare);
    assert_true(cluster.count < RECORDS_MAX);
    if (found == wanted)
        cluster.records[cluster.count++] = found;
    else
        free(wanted);
    return found;
}

static void *copy_of(const void *bytes, size_t len)
{
    void *copy = malloc(len + 1);
    return len > 0 ? memcpy(copy, bytes, len) : copy;
}

static struct kho_result result_of(const struct stored *record, bool with_value)
{
    return (struct kho_result){
        .status = record->value != NULL ? 0 : KHO_ENOTFOUND,
        .version = {record->counter, 0},
        .key = record->key.bytes,
        .key_len = record->key.len,
        .value = with_value && record->value != NULL ? copy_of(record->value, record->len) : NULL,
        .value_len = record->len};
}

static struct kho_result write_perform(const struct kho_request *request,
                                       const struct kho_item *item, enum fault fault)
{
    struct stored *record = stored_find(item->key, item->key_len);
    const struct kho_result verdicts[] = {
        [FAULT_DOUBT_APPLIED] = {.version = {record->counter, 0}},
        [FAULT_DOUBT_LOST] = {.status = KHO_ENOTAPPLIED, .outcome = KHO_NOT_APPLIED},
        [FAULT_UNDECIDABLE] = {.status = KHO_EUNDECIDABLE, .outcome = KHO_IN_DOUBT}};
    assert_int_equal(item->token != NULL, (request->flags & KHO_REQUEST_RESOLVE) != 0);
    if (item->token != NULL) /* its first byte is the fault of the first attempt */
        return verdicts[item->token->bytes[0]];
    if ((item->condition == KHO_IF_ABSENT && record->value != NULL) ||
        ((item->condition == KHO_IF_VERSION || item->condition == KHO_IF_VERSION_KEEP_AGE) &&
         ((record->value == NULL &&
           (item->condition == KHO_IF_VERSION || request->operation != KHO_OP_DEL)) ||
          record->counter != item->version.counter)))
        return (struct kho_result){.status = KHO_ECHANGED, .outcome = KHO_NOT_APPLIED};
    if (fault != FAULT_DOUBT_LOST) {
        free(record->value);
        record->value =
            request->operation == KHO_OP_PUT ? copy_of(item->value, item->value_len) : NULL;
        record->len = item->value_len;
        uint64_t at_ms = item->condition == KHO_IF_VERSION_KEEP_AGE
                             ? record->counter >> 20
                             : wall_clock_ms() - cluster.age_ms;
        record->counter = at_ms << 20 | ++cluster.counter;
    }
    if (fault != FAULT_NONE)
        return (struct kho_result){
            .status = KHO_EINDOUBT, .outcome = KHO_IN_DOUBT, .token = {{(uint8_t)fault}}};
    return (struct kho_result){.version = {record->counter, 0}};
}

/* Lists all records, normally in one page. A feed reports every key, and never skips what it has
 * reported. */
static void listing_perform(const struct kho_request *request, struct kho_result *results,
                            struct kho_completion *done)
{
    static const struct kho_feed_cursor cursor = {{1}};
    bool is_feed = request->operation == KHO_OP_FEED;
    bool is_full = request->operation == KHO_OP_LIST;
    size_t i = is_full ? kho_load32(request->cursor.bytes) : 0;
    size_t limit = is_full && cluster.page_records > 0 ? cluster.page_records : SIZE_MAX;
    cluster.full_listings += is_full && i == 0;
    for (; i < cluster.count && done->count < limit; i++) {
        const struct stored *record = cluster.records[i];
        if (is_feed ? record->counter == 0 : record->value == NULL)
            continue;
        results[done->count] = result_of(record, false);
        results[done->count].status = 0;
        results[done->count++].deleted = record->value == NULL;
    }
    cluster.listed += is_full ? done->count : 0;
    kho_store32(done->next.bytes, (uint32_t)i);
    done->done = i == cluster.count;
    done->feed_cursor = &cursor;
}

static struct kho_completion request_perform(const struct kho_request *request, enum fault fault)
{
    struct kho_completion done = {.tag = request->tag};
    if (fault == FAULT_REFUSED || fault == FAULT_TIMEOUT) {
        done.status = fault == FAULT_REFUSED ? KHO_ENOSPACE : KHO_EDEADLINE;
    } else if (request->operation == KHO_OP_COLLECTIONS ||
               request->operation == KHO_OP_COLLECTIONS_GRANTED) {
        done.collections = &cluster.collection;
        done.count = 1;
    } else if (request->operation > KHO_OP_STAT) {
        done.records = done.memory = calloc(cluster.count + 1, sizeof *done.records);
        listing_perform(request, done.memory, &done);
    } else {
        struct kho_result *results = done.memory = calloc(request->count, sizeof *results);
        done.records = results;
        for (const struct kho_item *item = request->items; done.count < request->count; item++) {
            results[done.count] =
                request->operation < KHO_OP_GET
                    ? write_perform(request, item, fault)
                    : result_of(stored_find(item->key, item->key_len),
                                request->operation == KHO_OP_GET || item->value_len > 0);
            struct kho_result *result = &results[done.count];
            if (request->operation == KHO_OP_STAT && item->value_len > 0)
                result->value_len = object_summary_len(result->value, (uint32_t)result->value_len);
            done.status += results[done.count++].status != 0;
        }
    }
    return done;
}

static struct kho_completion *call_find(uint64_t tag)
{
    for (size_t i = 0; i < CALLS_MAX; i++)
        if (cluster.calls[i].tag == tag)
            return &cluster.calls[i];
    abort();
}

int kho_queue_submit(struct kho_queue *queue, const struct kho_request *request)
{
    bool chosen = ++cluster.requests == cluster.at;
    (void)queue;
    if (chosen && cluster.intruder != NULL)
        cluster.intruder();
    cluster.gets += request->operation == KHO_OP_GET;
    *call_find(0) = request_perform(request, chosen ? cluster.fault : FAULT_NONE);
    return 0;
}

int kho_queue_wait(struct kho_queue *queue, uint64_t tag, int timeout_ms,
                   struct kho_completion *ret_completion)
{
    (void)queue;
    (void)timeout_ms;
    *ret_completion = *call_find(tag);
    call_find(tag)->tag = 0;
    return 0;
}

void kho_completions_release(struct kho_completion *completions, size_t count)
{
    assert_int_equal(count, 1);
    for (size_t i = 0; completions->memory != NULL && i < completions->count; i++)
        free((void *)(uintptr_t)completions->records[i].value);
    free(completions->memory);
    completions->memory = NULL;
    completions->count = 0;
}

uint64_t kho_feed_cursor_time_ms(const struct kho_feed_cursor *cursor)
{
    (void)cursor;
    return wall_clock_ms() - cluster.age_ms;
}

void kho_queue_cancel(struct kho_queue *queue, uint64_t tag)
{
    (void)queue;
    (void)tag;
}

void kho_queue_report(struct kho_queue *queue, const struct kho_event *event)
{
    (void)queue;
    assert_string_equal(event->code, "object_discarded");
    assert_null(strstr(event->message, NAME.bytes));
    cluster.discard_events++;
}

void kho_queue_scan_close(struct kho_queue *queue, uint64_t scan)
{
    (void)queue;
    (void)scan;
}

/* --- Helpers ---------------------------------------------------------------------------------- */

static void stored_free(void *record)
{
    free(((struct stored *)record)->value);
    free(record);
}

static int reset(void **state)
{
    (void)state;
    for (size_t i = 0; i < CALLS_MAX; i++)
        assert_int_equal(cluster.calls[i].tag, 0);
    tdestroy(cluster.tree, stored_free);
    memset(&cluster, 0, sizeof cluster);
    cluster.collection = (struct kho_collection_info){.name = "scans", .id = 7, .objects = 1};
    object_store_init(&store, NULL, &cluster.collection);
    return 0;
}

/* Returns the number of records that exist. */
static size_t live_count(void)
{
    size_t count = 0;
    for (size_t i = 0; i < cluster.count; i++)
        count += cluster.records[i]->value != NULL;
    return count;
}

static int writer_finish(struct object_writer *writer, size_t offset, size_t len,
                         const struct object_checksum *checksum)
{
    (void)object_writer_write(writer, data + offset, len / 3);
    (void)object_writer_write(writer, data + offset + len / 3, len - len / 3);
    int status = object_writer_commit(writer, NULL, checksum, NULL);
    object_writer_destroy(writer);
    return status;
}

/* Stores the first `len` bytes of the data. */
static int put(size_t len)
{
    struct object_writer *writer;
    assert_int_equal(object_writer_create(&store, NAME, NULL, &writer), 0);
    return writer_finish(writer, 0, len, NULL);
}

static int range_check(const struct object *object, size_t offset, size_t len)
{
    struct object_reader reader;
    const void *bytes;
    size_t end = offset + len;
    int got;
    object_reader_init(&reader, &store, object, offset, len);
    for (; (got = object_reader_next(&reader, &bytes)) > 0; offset += (size_t)got)
        assert_true(memcmp(bytes, data + offset, (size_t)got) == 0);
    object_reader_fini(&reader);
    assert_true(got < 0 || offset == end);
    return got;
}

/* Reads the object and checks its bytes. Returns its size, or an error. */
static int get(void)
{
    struct object object;
    int status = object_get(&store, NAME, &object);
    if (status != 0)
        return status;
    int size = (int)object.head.info.size;
    status = range_check(&object, 0, (size_t)size);
    object_fini(&object);
    return status == 0 ? size : status;
}

static bool proceed(const struct sweep_result *so_far, void *arg)
{
    (void)so_far;
    (void)arg;
    return cluster.cancel_at == 0 || cluster.requests < cluster.cancel_at;
}

static int schedule_load(const struct object_store *, const struct sweep_options *,
                         struct sweep_schedule *ret_schedule)
{
    *ret_schedule = cluster.schedule;
    return cluster.has_schedule ? 0 : KHO_ENOTFOUND;
}

static int schedule_store(const struct object_store *, const struct sweep_options *,
                          const struct sweep_schedule *schedule)
{
    cluster.schedule = *schedule;
    cluster.has_schedule = cluster.keeps_schedule;
    return 0;
}

static struct sweep_result pass(struct sweep *sweep, uint64_t grace_ms, uint64_t upload_grace_ms)
{
    const struct sweep_options options = {.grace_ms = grace_ms,
                                          .upload_grace_ms = upload_grace_ms,
                                          .bytes_per_second = KHO_RATE_UNLIMITED,
                                          .retries = 1,
                                          .load = schedule_load,
                                          .store = schedule_store,
                                          .proceed = proceed};
    struct sweep fresh = {NULL};
    struct sweep_result result;
    (void)sweep_pass(sweep != NULL ? sweep : &fresh, NULL, &options, &result);
    sweep_fini(&fresh);
    return result;
}

static void sweep_all(void)
{
    assert_int_equal(pass(NULL, 0, 0).status, 0);
}

static struct object_upload upload_begin(struct object_metadata metadata)
{
    struct object_upload upload;
    struct kho_id id;
    assert_int_equal(object_upload_create(&store, NAME, metadata, NULL, &id), 0);
    assert_int_equal(object_upload_open(&store, NAME, &id, &upload), 0);
    return upload;
}

/* Stores a part whose checksum is the low byte of its number. */
static int part_put(const struct object_upload *upload, unsigned number, size_t offset, size_t len)
{
    const struct object_checksum checksum = {.algorithm = 3, .len = 32, .bytes = {(uint8_t)number}};
    struct object_writer *writer;
    assert_int_equal(object_part_writer_create(upload, (uint16_t)number, false, &writer), 0);
    return writer_finish(writer, offset, len, &checksum);
}

/* --- Tests ------------------------------------------------------------------------------------ */

static void test_sizes_at_the_limits(void **state)
{
    static const struct {
        int size;
        size_t records;
    } cases[] = {{0, 1},   {OBJECT_INLINE_MAX, 1}, {OBJECT_INLINE_MAX + 1, 2},
                 {MIB, 2}, {MIB + 1, 3},           {6 * MIB, 7}};
    for (size_t i = 0; i < KHO_COUNT_OF(cases); i++) {
        reset(state);
        store.window = (unsigned)i % 3;
        assert_int_equal(put((size_t)cases[i].size), 0);
        assert_int_equal(get(), cases[i].size);
        assert_int_equal(live_count(), cases[i].records);
        assert_true(cases[i].records > 1 || cluster.requests == 2);
    }
}

static void test_ranges_across_parts(void **state)
{
    static const size_t offsets[] = {0, 1, MIB - 1, MIB, MIB + 5, MIB + 6, 2 * MIB + 5, 3 * MIB};
    struct object_upload upload = upload_begin((struct object_metadata){NULL, 0});
    struct object_part parts[4];
    struct object_info info;
    struct object object;
    (void)state;
    assert_int_equal(part_put(&upload, 9, 7, 100), 0); /* it is replaced below */
    assert_int_equal(part_put(&upload, 2, 0, MIB + 5), 0);
    assert_int_equal(part_put(&upload, 5, 0, 0), 0);
    assert_int_equal(part_put(&upload, 9, MIB + 5, 2 * MIB - 5), 0);
    assert_int_equal(object_parts_list(&upload, 2, parts, 1), 1);
    assert_int_equal(parts[0].number, 5);
    assert_int_equal(object_parts_list(&upload, 0, parts, 4), 3);
    assert_int_equal(object_upload_completed(&store, NAME, &upload.id, &info), KHO_ENOUPLOAD);
    assert_int_equal(object_upload_complete(&upload, parts, 3, NULL, NULL, &info), 0);
    assert_int_equal(object_upload_completed(&store, NAME, &upload.id, &info), 0);
    assert_int_equal(part_put(&upload, 1, 0, 5), KHO_ENOUPLOAD);
    assert_int_equal(pass(NULL, 0, 0).deleted, 1);
    assert_int_equal(live_count(), 5);
    assert_int_equal(object_get(&store, NAME, &object), 0);
    for (size_t i = 0; i < KHO_COUNT_OF(offsets); i++)
        for (size_t k = i; k < KHO_COUNT_OF(offsets); k++)
            assert_int_equal(range_check(&object, offsets[i], offsets[k] - offsets[i]), 0);
    object_fini(&object);
    object_upload_fini(&upload);
}

static void test_the_most_parts_keep_their_checksums(void **state)
{
    static struct object_part parts[OBJECT_PARTS_MAX];
    static struct object_checksum checksums[OBJECT_PARTS_MAX];
    static char metadata[OBJECT_METADATA_MAX], value[OBJECT_METADATA_MAX - 2];
    struct object_info info;
    struct object object;
    char etag[OBJECT_ETAG_SIZE];
    size_t len = 0;
    (void)state;
    memset(value, 'v', sizeof value - 1);
    assert_int_equal(object_metadata_add(metadata, &len, "a", "1\r\nb: 2"), -EINVAL);
    assert_int_equal(object_metadata_add(metadata, &len, "a", value), 0);
    assert_int_equal(object_metadata_add(metadata, &len, "b", ""), -E2BIG);
    struct object_upload upload = upload_begin((struct object_metadata){metadata, len});
    for (unsigned i = 0; i < OBJECT_PARTS_MAX; i++)
        assert_int_equal(part_put(&upload, i + 1, i, 1), 0);
    assert_int_equal(object_parts_list(&upload, 0, parts, OBJECT_PARTS_MAX), OBJECT_PARTS_MAX);
    assert_int_equal(object_upload_complete(&upload, parts, OBJECT_PARTS_MAX,
                                            &parts[0].info.checksum, NULL, &info),
                     0);
    assert_string_equal(object_etag(&info, etag) + 32, "-10000");
    assert_int_equal(pass(NULL, 0, 0).deleted, 0);
    assert_int_equal(get(), OBJECT_PARTS_MAX);
    assert_int_equal(object_get(&store, NAME, &object), 0);
    assert_int_equal(object.head.metadata.len, OBJECT_METADATA_MAX);
    assert_int_equal(object_part_checksums(&store, &object, checksums), 0);
    for (unsigned i = 0; i < OBJECT_PARTS_MAX; i++)
        assert_int_equal(checksums[i].bytes[0], (uint8_t)(i + 1));
    object_fini(&object);
    object_upload_fini(&upload);
}

/* Whichever request fails, the object is whole, the status is true, and no garbage remains. */
static void test_each_request_fails(void **state)
{
    for (enum fault fault = FAULT_REFUSED; fault <= FAULT_UNDECIDABLE; fault++)
        for (unsigned n = 1; n <= 10; n++) {
            reset(state);
            assert_int_equal(put(20000), 0);
            cluster.at = cluster.requests + n;
            cluster.fault = fault;
            int status = put(MIB + 1);
            assert_true(cluster.requests >= cluster.at);
            assert_true(status == 0 || fault == FAULT_REFUSED || fault == FAULT_UNDECIDABLE);
            bool replaced = status == 0 || status == KHO_EINDOUBT;
            assert_true(replaced || live_count() == 2);
            sweep_all();
            assert_int_equal(get(), replaced ? MIB + 1 : 20000);
            assert_int_equal(live_count(), replaced ? 3 : 2);
        }
}

static void delete_and_sweep(void)
{
    assert_int_equal(object_delete(&store, NAME, NULL), 0);
    sweep_all();
}

/* A sweep that aborts the upload at any point never leaves an object without a chunk. */
static void test_a_sweep_precedes_each_request(void **state)
{
    for (unsigned variant = 0; variant < 4; variant++)
        for (unsigned n = 1; n <= 10; n++) {
            reset(state);
            if (variant % 2 == 0)
                assert_int_equal(put(20000), 0);
            cluster.at = cluster.requests + n;
            cluster.intruder = variant < 2 ? sweep_all : delete_and_sweep;
            int status = put(MIB + 1), before = variant == 0 ? 20000 : KHO_ENOTFOUND;
            bool written = status == 0 || status == KHO_EINDOUBT;
            assert_true(written || status == KHO_ENOUPLOAD);
            assert_int_equal(get(), written && (variant < 2 || n == 1) ? MIB + 1 : before);
        }
}

static void replace(void)
{
    assert_int_equal(put(MIB + 1), 0);
}

static void take_over(void)
{
    cluster.collection.id++;
}

static void test_a_change_precedes_each_request_of_a_sweep(void **state)
{
    for (unsigned n = 2; n <= 9; n++)
        for (int takes_over = 0; takes_over < 2; takes_over++) {
            reset(state);
            assert_int_equal(put(20000), 0);
            assert_int_equal(put(30000), 0);
            cluster.at = cluster.requests + n;
            cluster.intruder = takes_over ? take_over : replace;
            sweep_all();
            assert_true(cluster.requests >= cluster.at);
            assert_int_equal(get(), takes_over ? 30000 : MIB + 1);
            assert_true(!takes_over || live_count() == 3);
        }
}

static void test_grace_periods(void **state)
{
    (void)state;
    cluster.age_ms = 2 * HOUR_MS;
    struct object_upload upload = upload_begin((struct object_metadata){NULL, 0});
    assert_int_equal(part_put(&upload, 1, 0, 10), 0);
    assert_int_equal(put(20000), 0);
    assert_int_equal(put(30000), 0);
    struct sweep_result result = pass(NULL, HOUR_MS, HOUR_MS); /* only our clock is that late */
    assert_true(result.deleted == 0 && result.uploads_aborted == 0);
    cluster.age_ms = 0;
    result = pass(NULL, 3 * HOUR_MS, 3 * HOUR_MS);
    assert_true(result.deleted == 0 && result.waiting == 1 && result.waiting_bytes == 20000);
    result = pass(NULL, HOUR_MS, HOUR_MS);
    assert_true(result.deleted_bytes == 20000 && result.uploads_aborted == 1 &&
                result.waiting == 2);
    assert_int_equal(part_put(&upload, 2, 0, 10), KHO_ENOUPLOAD);
    object_upload_fini(&upload);
}

/* The garbage of a name that is replaced all the time is swept too, without a full listing. */
static void test_a_busy_name(void **state)
{
    struct sweep sweep = {NULL};
    (void)state;
    assert_int_equal(put(20000), 0);
    assert_int_equal(put(1), 0);
    assert_int_equal(pass(&sweep, 200, HOUR_MS).status, 0);
    usleep(210000);
    cluster.age_ms = (uint64_t)-HOUR_MS; /* the head stays new, however slowly the test runs */
    assert_int_equal(put(2), 0);
    assert_int_equal(pass(&sweep, 200, HOUR_MS).status, 0);
    assert_int_equal(live_count(), 1);
    assert_int_equal(cluster.full_listings, 1);
    sweep_fini(&sweep);
}

/* A restarted sweep lists everything again only when garbage is due that it cannot find otherwise.
 */
static void test_a_sweep_restarts(void **state)
{
    (void)state;
    cluster.keeps_schedule = true;
    assert_int_equal(put(20000), 0);
    for (int start = 0; start < 2; start++)
        assert_int_equal(pass(NULL, HOUR_MS, HOUR_MS).status, 0);
    assert_int_equal(cluster.full_listings, 1);

    /* The feed will report this garbage again, so the stored schedule stays as it is. */
    assert_int_equal(put(1), 0);
    assert_int_equal(pass(NULL, HOUR_MS, HOUR_MS).waiting, 1);
    assert_true(cluster.schedule.horizon_ms > wall_clock_ms() + 29 * DAY_MS);
    assert_int_equal(cluster.full_listings, 1);

    /* The feed does not report what a full pass has found. */
    cluster.schedule.horizon_ms = 0;
    assert_int_equal(pass(NULL, HOUR_MS, HOUR_MS).waiting, 1);
    assert_int_equal(cluster.full_listings, 2);
    assert_in_range(cluster.schedule.horizon_ms, wall_clock_ms(), wall_clock_ms() + HOUR_MS);
}

/* An upload that has been completed no longer brings the horizon forward. */
static void test_a_completed_upload_leaves_no_reminder(void **state)
{
    struct sweep sweep = {NULL};
    (void)state;
    cluster.keeps_schedule = true;
    struct object_upload upload = upload_begin((struct object_metadata){NULL, 0});
    assert_int_equal(pass(&sweep, HOUR_MS, DAY_MS).status, 0);
    assert_true(cluster.schedule.horizon_ms <= wall_clock_ms() + DAY_MS);

    assert_int_equal(marker_delete(&store, NAME, &upload.id), 0);
    assert_int_equal(pass(&sweep, HOUR_MS, DAY_MS).status, 0);
    assert_true(cluster.schedule.horizon_ms > wall_clock_ms() + 29 * DAY_MS);
    object_upload_fini(&upload);
    sweep_fini(&sweep);
}

/* Wherever a restart interrupts a full pass, the next process completes it, and does not repeat it.
 */
static void test_a_listing_continues_after_a_restart(void **state)
{
    enum { HEADS = 6 };
    bool interrupted = true;
    for (unsigned request = 3; interrupted; request++) {
        reset(state);
        cluster.keeps_schedule = true;
        cluster.page_records = 2;
        for (int i = 0; i < HEADS; i++) {
            const struct kho_item head = {
                .key = &"abcdef"[i], .key_len = 1, .value = "", .value_len = 1};
            assert_int_equal(object_record_write(&store, KHO_OP_PUT, &head, NULL), 0);
        }
        assert_int_equal(put(20000), 0);
        assert_int_equal(put(1), 0);

        cluster.cancel_at = cluster.requests + request;
        interrupted = pass(NULL, 0, 0).status == KHO_ECANCELED;
        size_t listed = cluster.listed;
        cluster.cancel_at = 0;
        sweep_all();
        assert_int_equal(live_count(), HEADS + 1);
        assert_false(cluster.schedule.is_listing);
        assert_true(cluster.listed - listed <= HEADS + 2 - (listed - 1) / 2 * 2);

        listed = cluster.listed;
        sweep_all();
        assert_int_equal(cluster.listed, listed);
    }
}

/* A full pass continues after a timeout of its feed (request 2) or of its listing (request 3). */
static void test_a_page_of_a_sweep_times_out(void **state)
{
    for (unsigned request = 2; request <= 3; request++) {
        reset(state);
        assert_int_equal(put(20000), 0);
        assert_int_equal(put(1), 0);
        cluster.at = cluster.requests + request;
        cluster.fault = FAULT_TIMEOUT;
        sweep_all();
        assert_int_equal(live_count(), 1);
    }
}

static void test_copies_are_not_swept(void **state)
{
    (void)state;
    assert_int_equal(put(20000), 0);
    assert_int_equal(object_delete(&store, NAME, NULL), 0);
    for (cluster.collection.state = KHO_COLLECTION_MIRRORED; cluster.collection.state > 0;
         cluster.collection.state--)
        assert_int_equal(pass(NULL, 0, 0).collections, 0);
    cluster.collection.kind = KHO_COLLECTION_HOLD;
    assert_int_equal(pass(NULL, 0, 0).collections, 0);
    assert_int_equal(live_count(), 1);
}

static void test_broken_objects(void **state)
{
    (void)state;
    assert_int_equal(put(MIB + 1), 0);
    struct stored *chunk = cluster.records[2], *head = stored_find(NAME.bytes, NAME.len);
    assert_int_equal(chunk->len, 1);
    chunk->len = 0;
    assert_int_equal(get(), KHO_EOBJECTCHUNK);
    free(chunk->value);
    chunk->value = NULL;
    assert_int_equal(get(), KHO_EOBJECTCHUNK);
    struct sweep_result result = pass(NULL, 0, 0);
    assert_true(result.status == KHO_EOBJECTCHUNK && result.broken == 1 &&
                result.name.len == NAME.len);

    head->value[4]++; /* a later format */
    assert_int_equal(get(), KHO_EOBJECTHEAD);
    result = pass(NULL, 0, 0);
    assert_true(result.status == KHO_EOBJECTHEAD && result.deleted == 0);
    assert_int_equal(put(20000), 0);
    assert_int_equal(pass(NULL, 0, 0).deleted, 1);
}

/* Nodes and erasures know the layout of the keys from another header. */
static void test_the_protocol_agrees_on_the_keys(void **state)
{
    const struct object_name name = {"a/b", 3};
    const struct kho_id upload = {{0xFF}};
    struct object_key key;
    (void)state;
    object_key_marker(name, '/', &upload, &key);
    assert_int_equal(key.len, name.len + OBJECT_KEY_MARKER_SUFFIX);
    object_key_part(name, '/', &upload, 1, &key);
    assert_int_equal(key.len, name.len + OBJECT_KEY_PART_SUFFIX);
    object_key_chunk(name, '/', &upload, &(struct object_run){1, 1, 1}, 0, &key);
    assert_int_equal(object_key_name_len(key.bytes, key.len), name.len);
}

/* A listing of parts finds any number, without looking up all of them. */
static void test_listing_parts_skips_unused_numbers(void **state)
{
    static const unsigned numbers[] = {100, 101, 5000, OBJECT_PARTS_MAX};
    struct object_upload upload = upload_begin((struct object_metadata){0});
    struct object_part parts[5];
    (void)state;
    for (size_t i = 0; i < KHO_COUNT_OF(numbers); i++)
        assert_int_equal(part_put(&upload, numbers[i], 0, 1), 0);
    for (size_t i = 0; i < KHO_COUNT_OF(numbers); i++) {
        assert_int_equal(object_parts_list(&upload, numbers[i] - 1, parts, 5), 4 - i);
        assert_int_equal(parts[0].number, numbers[i]);
    }
    assert_true(cluster.count < 600); /* the stand-in keeps every key that was looked up */
    object_upload_fini(&upload);
}

static struct kho_object *handle_open(const char *name)
{
    static const char *const metadata[] = {"Case", "17", "expires", "", NULL};
    const struct kho_object_request request = {
        .collection = "scans", .name = name, .metadata = metadata};
    struct kho_object *object;
    assert_int_equal(kho_object_open(NULL, &request, &object), 0);
    return object;
}

/* Whichever request fails, a handle whose caller ignores the errors of its writes either commits
 * all the data or exposes none. */
static void test_a_handle_commits_all_or_nothing(void **state)
{
    bool reached = true;
    for (unsigned at = 1; reached; at++) {
        reset(state);
        cluster.at = at;
        cluster.fault = FAULT_REFUSED;
        struct kho_object *object = handle_open(NAME.bytes);
        for (size_t offset = 0; offset < sizeof data; offset += MIB)
            (void)kho_object_write(object, data + offset, MIB);
        int status = kho_object_commit(object, NULL);
        assert_true(status != KHO_EINDOUBT ||
                    strstr(kho_object_detail(object), "no token") != NULL);
        assert_true(kho_object_commit(object, NULL) < 0);
        assert_int_equal(kho_object_delete(object), -EINVAL);
        kho_object_close(object);
        reached = cluster.requests >= at;
        cluster.at = 0;
        assert_int_equal(get(),
                         status == 0 || status == KHO_EINDOUBT ? (int)sizeof data : KHO_ENOTFOUND);
    }
}

/* Whichever request fails, the repeated call of a reader or a listing skips nothing. */
static void test_a_handle_continues_after_a_failure(void **state)
{
    static uint8_t piece[300000];
    const struct kho_object_info *info;
    struct kho_object *writer = handle_open(NAME.bytes);
    (void)state;
    assert_int_equal(kho_object_write(writer, data, sizeof data), 0);
    assert_int_equal(kho_object_commit(writer, &info), 0);
    kho_object_close(writer);
    cluster.fault = FAULT_TIMEOUT;
    for (cluster.at = 1; cluster.at <= cluster.requests; cluster.at++) {
        struct kho_object *reader = handle_open(NAME.bytes), *listing = handle_open(NULL);
        size_t offset = 5;
        int got;
        cluster.requests = 0;
        while ((got = kho_object_read(reader, offset, UINT64_MAX, piece, sizeof piece)) != 0) {
            assert_true(got == KHO_EDEADLINE ||
                        (got > 0 && memcmp(piece, data + offset, (size_t)got) == 0));
            offset += got > 0 ? (size_t)got : 0;
        }
        assert_int_equal(offset, sizeof data);
        if (kho_object_list(listing, &info) != 1)
            assert_int_equal(kho_object_list(listing, &info), 1);
        assert_string_equal(info->name, NAME.bytes);
        assert_string_equal(info->metadata[0], "case");
        assert_true(info->size == sizeof data && info->metadata[4] == NULL);
        assert_int_equal(kho_object_list(listing, &info), 0);
        kho_object_close(reader);
        kho_object_close(listing);
    }
}

/* Stores the same `size` bytes as an object and in a temporary file, which it returns. */
static FILE *twins_create(size_t size)
{
    struct kho_object *writer = handle_open(NAME.bytes);
    FILE *file = tmpfile();
    assert_non_null(file);
    for (size_t done = 0; done < size;) {
        size_t len = kho_min(size - done, sizeof data - 1); /* so no two chunks are equal */
        assert_int_equal(kho_object_write(writer, data, len), 0);
        assert_int_equal(write(fileno(file), data, len), len);
        done += len;
    }
    assert_int_equal(kho_object_commit(writer, NULL), 0);
    kho_object_close(writer);
    return file;
}

/* Reads `len` bytes of a range from both twins, and compares the results. */
static void twins_read(struct kho_object *reader, FILE *file, uint64_t offset, uint64_t end,
                       size_t len)
{
    static uint8_t got[2 * MIB], expected[2 * MIB];
    size_t done = 0, in_range = offset < end ? kho_min(len, end - offset) : 0;
    int count;
    while ((count = kho_object_read(reader, offset + done, end, got + done, len - done)) > 0)
        done += (size_t)count;
    assert_int_equal(count, 0);
    assert_int_equal(done, pread(fileno(file), expected, in_range, (off_t)offset));
    assert_true(memcmp(got, expected, done) == 0);
}

/* Random reads of whole objects and of ranges return what pread() returns. */
static void test_a_handle_reads_like_a_file(void **state)
{
    const size_t sizes[] = {0, 1, OBJECT_INLINE_MAX, OBJECT_INLINE_MAX + 1, 11 * MIB + 5};
    const size_t lens[] = {2, 100, 70000, 2 * MIB};
    uint64_t seed = 1;
    (void)state;
    for (size_t i = 0; i < KHO_COUNT_OF(sizes); i++) {
        FILE *file = twins_create(sizes[i]);
        struct kho_object *reader = handle_open(NAME.bytes);
        uint64_t offset = 0;
        for (unsigned step = 0; step < 300; step++) {
            uint64_t end = step % 3 == 0 ? kho_splitmix(&seed) % (sizes[i] + 2) : UINT64_MAX;
            size_t len_max = lens[kho_splitmix(&seed) % KHO_COUNT_OF(lens)];
            size_t len = kho_splitmix(&seed) % len_max;
            twins_read(reader, file, offset, end, len);
            offset = step % 5 < 3 ? offset + len : kho_splitmix(&seed) % (sizes[i] + 2);
        }
        kho_object_close(reader);
        fclose(file);
    }
}

/* A handle keeps its recent chunks, and reads ahead only while its reads are sequential. */
static void test_a_handle_fetches_what_its_caller_needs(void **state)
{
    FILE *file = twins_create(16 * MIB);
    struct kho_object *reader = handle_open(NAME.bytes);
    (void)state;
    cluster.gets = 0;
    for (uint64_t i = 0; i < 80; i++)
        twins_read(reader, file, i % 8 * 2 * MIB, UINT64_MAX, 8192);
    assert_int_equal(cluster.gets, 1 + 8); /* the head, and each chunk once */
    kho_object_close(reader);

    /* A download has a full window from its first read. After a jump, it must earn that. */
    for (unsigned jumps = 0; jumps <= 1; jumps++) {
        reader = handle_open(NAME.bytes);
        twins_read(reader, file, 15 * MIB, UINT64_MAX, jumps);
        cluster.gets = 0;
        for (uint64_t offset = 0; offset < 12 * MIB; offset += 65536) {
            twins_read(reader, file, offset, 12 * MIB, 65536);
            if (jumps == 0 || offset >= 4 * MIB)
                assert_int_equal(cluster.gets, kho_min(offset / MIB + 1 + OBJECT_WINDOW_MAX, 12));
            else if (offset == 0)
                assert_int_equal(cluster.gets, 1);
        }
        kho_object_close(reader);
    }
    fclose(file);
}

/* A get that failed while it was reading ahead is repeated, and fails no later read. */
static void test_a_handle_forgets_a_past_outage(void **state)
{
    FILE *file = twins_create(4 * MIB);
    struct kho_object *reader = handle_open(NAME.bytes);
    (void)state;
    twins_read(reader, file, 0, UINT64_MAX, 1);
    cluster.gets = 0;
    cluster.fault = FAULT_TIMEOUT;
    cluster.at = cluster.requests + 2;
    for (uint64_t offset = 0; offset < 4 * MIB; offset += MIB)
        twins_read(reader, file, offset, UINT64_MAX, MIB);
    assert_int_equal(cluster.gets, 3 + 1);
    kho_object_close(reader);
    fclose(file);
}

/* Closing a writer reports an event only if that discards data without the caller's knowledge. */
static void test_a_forgotten_commit_is_reported(void **state)
{
    enum { EMPTY, COMMITTED, CANCELLED, FORGOTTEN };
    (void)state;
    for (int ending = EMPTY; ending <= FORGOTTEN; ending++) {
        struct kho_object *writer = handle_open(NAME.bytes);
        assert_int_equal(kho_object_write(writer, data, ending == EMPTY ? 0 : 1), 0);
        if (ending == COMMITTED)
            assert_int_equal(kho_object_commit(writer, NULL), 0);
        if (ending == CANCELLED)
            kho_object_cancel(writer);
        kho_object_close(writer);
        assert_int_equal(cluster.discard_events, ending == FORGOTTEN);
    }
}

int main(void)
{
    uint64_t seed = 1;
    for (size_t i = 0; i < sizeof data; i += 8)
        kho_store64(data + i, kho_splitmix(&seed));
#define TEST(name) cmocka_unit_test_setup_teardown(name, reset, reset)
    const struct CMUnitTest tests[] = {TEST(test_sizes_at_the_limits),
                                       TEST(test_ranges_across_parts),
                                       TEST(test_the_most_parts_keep_their_checksums),
                                       TEST(test_listing_parts_skips_unused_numbers),
                                       TEST(test_each_request_fails),
                                       TEST(test_a_handle_commits_all_or_nothing),
                                       TEST(test_a_handle_continues_after_a_failure),
                                       TEST(test_a_handle_reads_like_a_file),
                                       TEST(test_a_handle_fetches_what_its_caller_needs),
                                       TEST(test_a_handle_forgets_a_past_outage),
                                       TEST(test_a_forgotten_commit_is_reported),
                                       TEST(test_a_sweep_precedes_each_request),
                                       TEST(test_a_change_precedes_each_request_of_a_sweep),
                                       TEST(test_grace_periods),
                                       TEST(test_a_busy_name),
                                       TEST(test_a_sweep_restarts),
                                       TEST(test_a_completed_upload_leaves_no_reminder),
                                       TEST(test_a_listing_continues_after_a_restart),
                                       TEST(test_a_page_of_a_sweep_times_out),
                                       TEST(test_copies_are_not_swept),
                                       TEST(test_broken_objects),
                                       TEST(test_the_protocol_agrees_on_the_keys)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
