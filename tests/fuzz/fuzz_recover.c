/* fuzz_recover.c: tests recovery from a corrupt data directory. The input is a list of edits to the
 * image of a whole store (see recover_image.h). Depending on the first input byte (the mode), the
 * checksums of headers, or also of bodies, are recomputed ("fixed"), so that the edits pass those
 * checks. The production store then recovers the image and is read. Whatever the edits were:
 *
 * - The store becomes ready, or fails with an error that gives the reason.
 * - Unless the checksums of bodies were fixed, the value of a key and version is what was written.
 * - If no checksum was fixed, a key that the undamaged bytes prove durable is not reported as
 *   absent or older, unless its partition has a damage marker (R2, R3).
 * - The store keeps working: it accepts a write, restarts, and still has the write.
 *
 * The target `encrypted` is built from this file too, and uses an encrypted store. Its edits stand
 * for an attacker who has the disk but no master key. Even with all checksums fixed, every value
 * must then be what was written. A key that the manifest proves durable must not be absent or older
 * without a damage marker, unless the map was forged, which is not authenticated.
 *
 * Input: the mode (1 byte), then edits, each with a kind (1 byte), a position (4 bytes) and a
 * value. */
#include "tests/fuzz/lib/fuzz.h"

#include "tests/fuzz/lib/recover_image.h"

#include <errno.h>

#include "node/store/format/footer.h"
#include "node/store/format/segment.h"

#ifndef ENCRYPTED
#define ENCRYPTED false
#endif

enum {
    MODE_CRASHED = 1,
    MODE_FIX_HEADERS = 2,
    MODE_FIX_BODIES = 4,
    MODE_MAP = 8,
    MODE_WRITE_AFTER = 16,
    MODE_REVERSED = 32,
    EDITS_MAX = 24,
    STEPS_MAX = 20000,
    OPS_MAX = 256
};

static const uint64_t T0 = 1700000000000ull << KHO_COUNTER_TIME_BITS;
static struct image *g_images[2];
static struct shard_env g_env;
static struct kho_now g_now;
static bool g_error_logged;
static bool g_verbose; /* KHO_FUZZ_EVENTS is set: print events to stderr, to debug a finding */

/* --- Edits ------------------------------------------------------------------------------------ */

enum edit {
    EDIT_HEADER_BYTE, /* one byte in or near a header */
    EDIT_HEADER_LONG, /* eight bytes in or near a header */
    EDIT_BYTE,        /* one byte anywhere */
    EDIT_FLIP,
    EDIT_FILL,
    EDIT_TRUNCATE,
    EDIT_REMOVE,
    EDIT_SWAP,
    EDIT_COPY, /* copies a range elsewhere, like a stale or misdirected write */
    EDIT_RENAME,
    EDIT_UNREADABLE,
    EDIT_KINDS
};

static uint32_t file_pick(const struct image *image, uint64_t number)
{
    return (uint32_t)(number % image->file_count);
}

static uint64_t offset_pick(const struct image *image, uint32_t file, uint64_t number)
{
    uint64_t used = kho_max(image->files[file].was.used, 1);
    return number % kho_min(used + 8192, IMAGE_FILE_MAX - 8);
}

static void edit_header(struct image *image, uint64_t position, uint64_t value, bool wide)
{
    const struct image_header *header = &image->headers[position % image->header_count];
    uint64_t offset = header->offset + position / 65536 % 256;
    uint8_t *at = image_change(image, header->file, offset, 8);
    if (wide)
        kho_store64(at, value);
    else
        at[0] = (uint8_t)value;
}

static void edit_files(struct image *image, enum edit edit, uint32_t file, uint32_t other,
                       uint64_t offset, uint64_t value)
{
    struct image_file *f = &image->files[file], *o = &image->files[other];
    uint64_t len = 1 + value / 256 % 16384;
    uint64_t to = offset_pick(image, other, value);
    switch (edit) {
    case EDIT_FILL:
        len = kho_min(len, IMAGE_FILE_MAX - offset);
        memset(image_change(image, file, offset, len), (int)(value & 0xFF), len);
        break;
    case EDIT_TRUNCATE:
        f->now->size = kho_min(f->now->size, offset);
        break;
    case EDIT_REMOVE:
        f->removed = true;
        break;
    case EDIT_SWAP: {
        struct file_name name = f->name;
        f->name = o->name;
        o->name = name;
        break;
    }
    case EDIT_COPY:
        offset &= ~511ull;
        to &= ~511ull;
        len = kho_min(kho_round_up(len, 512), IMAGE_FILE_MAX - kho_max(offset, to));
        memmove(image_change(image, other, to, len), f->now->data + offset, len);
        break;
    case EDIT_RENAME:
        f->name.temporary = (value & 1) != 0;
        f->name.id += f->name.kind == FILE_SEGMENT ? value >> 1 & 7 : 0;
        break;
    case EDIT_UNREADABLE:
        image->bad_file = (int)file;
        image->bad_from = offset;
        image->bad_to = offset + len;
        break;
    default:
        break;
    }
}

static void edit(struct image *image, struct fuzz_input *in)
{
    uint8_t what = (uint8_t)(fuzz_take(in, 1) % EDIT_KINDS);
    uint64_t position = fuzz_take(in, 4), value = fuzz_take(in, what == EDIT_HEADER_LONG ? 8 : 3);
    uint32_t file = file_pick(image, position >> 24), other = file_pick(image, position >> 28);
    uint64_t offset = offset_pick(image, file, position & 0xFFFFFF);
    switch (what) {
    case EDIT_HEADER_BYTE:
    case EDIT_HEADER_LONG:
        edit_header(image, position, value, what == EDIT_HEADER_LONG);
        break;
    case EDIT_BYTE:
        *image_change(image, file, offset, 1) = (uint8_t)value;
        break;
    case EDIT_FLIP:
        *image_change(image, file, offset, 1) ^= (uint8_t)(1u << (value & 7));
        break;
    default:
        edit_files(image, (enum edit)what, file, other, offset, value);
        break;
    }
}

/* --- Fixing checksums ------------------------------------------------------------------------- */

static bool dirty(const struct image *image, const struct image_header *header, uint64_t len)
{
    const struct image_file *f = &image->files[header->file];
    uint64_t end = kho_min(header->offset + len, IMAGE_FILE_MAX);
    for (uint64_t p = header->offset / IMAGE_PAGE; p * IMAGE_PAGE < end; p++)
        if (f->dirty[p])
            return true;
    return false;
}

static void hash_put(uint8_t *to, struct kho_id hash)
{
    memcpy(to, hash.bytes, sizeof hash.bytes);
}

static void small_file_fix(struct image *image, const struct image_header *header)
{
    struct inode *f = image->files[header->file].now;
    uint8_t *bytes = f->data;
    if (image->files[header->file].was.name.kind == FILE_MANIFEST) {
        uint64_t length = kho_load64(bytes + 8);
        if (length < 192 || length > f->size)
            return;
        XXH128_canonical_t canonical;
        XXH128_canonicalFromHash(
            &canonical, XXH3_128bits_withSeed(bytes + 32, length - 32, XXH3_64bits(bytes, 16)));
        memcpy(image_change(image, header->file, 16, 16), canonical.digest, 16);
    } else {
        uint32_t length = kho_load32(bytes + 76);
        if (length >= KHO_MAP_HEADER && length <= f->size)
            hash_put(image_change(image, header->file, 32, 16), map_hash(bytes, length));
    }
}

/* Recomputes the hash that a commit's header stores of its block headers. In `image->headers`,
 * those block headers directly follow the commit's entry. */
static void headers_hash_fix(struct image *image, uint32_t commit)
{
    const struct image_header *header = &image->headers[commit];
    struct kho_id hash = {{0}};
    for (uint32_t i = commit + 1; i < image->header_count && image->headers[i].kind == HEADER_BLOCK;
         i++)
        commit_hash_block_header(&hash,
                                 image->files[header->file].now->data + image->headers[i].offset);
    hash_put(image_change(image, header->file, header->offset + 112, 16), hash);
}

static void unit_fix(struct image *image, uint32_t i, bool bodies)
{
    const struct image_header *header = &image->headers[i];
    uint8_t *at = image_change(image, header->file, header->offset, 192);
    uint64_t capacity = IMAGE_FILE_MAX - header->offset - 192;
    if (header->kind == HEADER_BLOCK && bodies)
        hash_put(at + 96, content_hash(at + 192, kho_min(kho_load32(at + 76), capacity)));
    if (header->kind == HEADER_FOOTER && bodies)
        hash_put(at + 160, content_hash(at + 192, kho_min(kho_load32(at + 108), capacity)));
    if (header->kind == HEADER_COMMIT)
        headers_hash_fix(image, i);
    hash_put(at + 176, content_hash(at, 176));
}

/* Fixes the checksums of everything that was edited, and of the commits that refer to an edited
 * commit as their predecessor. */
static void fix_checksums(struct image *image, bool bodies)
{
    struct kho_id was = {{0}}, is = {{0}};
    for (uint32_t i = image->header_count; i-- > 0;) {
        const struct image_header *header = &image->headers[i];
        uint8_t *at = image->files[header->file].now->data + header->offset;
        if (header->kind == HEADER_SMALL_FILE && image->files[header->file].dirty[0])
            small_file_fix(image, header);
        else if (header->kind == HEADER_SEGMENT && image->files[header->file].dirty[0])
            hash_put(image_change(image, header->file, 4080, 16), content_hash(at, 4080));
        else if ((header->kind == HEADER_BLOCK || header->kind == HEADER_FOOTER) &&
                 dirty(image, header, bodies ? 192 + 16384 : 192))
            unit_fix(image, i, bodies);
    }
    for (uint32_t i = 0; i < image->header_count; i++) {
        const struct image_header *header = &image->headers[i];
        if (header->kind != HEADER_COMMIT)
            continue;
        uint8_t *at = image->files[header->file].now->data + header->offset;
        bool follows = memcmp(at + 96, was.bytes, 16) == 0 && !kho_id_is_zero(&was);
        if (follows)
            hash_put(image_change(image, header->file, header->offset + 96, 16), is);
        if (!follows && !dirty(image, header, 192))
            continue;
        memcpy(was.bytes, image->files[header->file].was.data + header->offset + 176, 16);
        unit_fix(image, i, bodies);
        memcpy(is.bytes, at + 176, 16);
    }
}

/* --- Running a store on the image ------------------------------------------------------------- */

static void events_take(void)
{
    while (g_env.event_count > 0) {
        const struct event *event = &g_env.events[g_env.event_head];
        KHO_ASSERT(event->text[0] != '\0' && memchr(event->text, 0, sizeof event->text) != NULL);
        g_error_logged |= event->level == EVENT_ERROR;
        if (g_verbose)
            fprintf(stderr, "  [%d] %s\n", event->level, event->text);
        g_env.event_head = (g_env.event_head + 1) % KHO_COUNT_OF(g_env.events);
        g_env.event_count--;
    }
}

static void run(struct image *image, struct store *store, bool reversed)
{
    struct op *ops[OPS_MAX];
    for (uint32_t step = 0; step < STEPS_MAX; step++) {
        struct queue *link;
        uint32_t count = 0;
        store_step_end(store, g_now);
        while ((link = queue_pop(&g_env.outbox)) != NULL) {
            KHO_ASSERT(count < OPS_MAX);
            ops[count++] = KHO_CONTAINER_OF(link, struct op, link);
        }
        for (uint32_t i = 0; i < count; i++) {
            struct op *op = ops[reversed ? count - 1 - i : i];
            image_execute(image, op);
            store_completed(store, op, g_now);
        }
        events_take();
        if (count == 0 && queue_empty(&g_env.outbox))
            return;
    }
    KHO_ASSERT(!"the store did not become idle within STEPS_MAX steps");
}

static struct store *start(struct image *image, bool reversed)
{
    struct file_found files[MEMORY_FILES];
    struct store *store = NULL;
    size_t count = memory_disk_list(&image->disk, files, MEMORY_FILES);
    medium_close_all(&image->disk.medium);
    uint64_t held = g_env.memory_bytes;
    KHO_ASSERT(held == 0);
    g_env.memory_max = image->options.memory_max;
    g_env.event_count = 0;
    queue_init(&g_env.outbox);
    kho_random_init(&g_env.random, 1);
    g_error_logged = false;
    int error = store_create(&image->options, &g_env, &store);
    KHO_ASSERT(error == 0);
    store_start(store, files, count, g_now);
    events_take();
    run(image, store, reversed);
    enum store_phase phase = store_phase(store);
    KHO_ASSERT(phase == STORE_READY || phase == STORE_FAILED);
    KHO_ASSERT(phase == STORE_READY || g_error_logged);
    return store;
}

/* Checks that the search for the master key's id stays within the manifest. */
static void check_key_id(struct image *image)
{
    struct kho_id id;
    const struct inode *file = memory_disk_file(&image->disk, FILE_MANIFEST, 0);
    if (file == NULL)
        return;
    size_t len = kho_min(file->size, IMAGE_PAGE);
    uint8_t *copy = fuzz_copy(file->data, len);
    int result = store_manifest_key_id(copy, len, &id);
    KHO_ASSERT(result <= 1);
    free(copy);
}

/* --- Checking reads --------------------------------------------------------------------------- */

/* Returns the highest sequence number that the undamaged bytes still prove durable. */
static uint64_t proven_durable(const struct image *image)
{
    uint64_t durable = 0;
    for (uint32_t i = 0; i < image->header_count; i++) {
        const struct image_header *header = &image->headers[i];
        const struct image_file *f = &image->files[header->file];
        bool kept = dir_find(&image->disk.medium.visible, f->was.name) == f->now &&
                    f->now->size == f->was.size && !f->was.name.temporary &&
                    image->bad_file != header->file;
        if (!kept)
            continue;
        if (header->kind == HEADER_COMMIT &&
            memcmp(f->now->data + header->offset, f->was.data + header->offset, COMMIT_HEADER) == 0)
            durable = kho_max(durable, header->durable);
        if (header->kind == HEADER_SMALL_FILE && f->was.name.kind == FILE_MANIFEST &&
            memcmp(f->now->data, f->was.data, f->was.used) == 0)
            durable = kho_max(durable, image->durable);
    }
    return durable;
}

static int read_key(struct image *image, struct store *store, const struct rig_key *key,
                    bool with_value, struct store_read *read)
{
    struct store_done done;
    *read = (struct store_read){.collection = key->collection,
                                .partition = key->partition,
                                .hash = key->hash,
                                .key = key->key,
                                .key_len = key->key_len,
                                .needs_value = with_value ? NULL : store_needs_no_value};
    if (!store_read(store, read, g_now)) {
        run(image, store, false);
        bool finished = store_next_done(store, &done);
        KHO_ASSERT(finished && done.kind == STORE_DONE_READ && done.read == read);
    }
    return read->status;
}

/* Returns the written record with this key and version, or NULL. */
static const struct image_record *written(const struct image *image, uint32_t number,
                                          struct version version)
{
    for (uint32_t i = 0; i < image->record_count; i++)
        if (image->records[i].number == number && image->records[i].counter == version.counter)
            return version.writer == 5 ? &image->records[i] : NULL;
    return NULL;
}

static void check_value(const struct image *image, const struct rig_key *key, uint32_t number,
                        const struct store_read *read)
{
    const struct record *r = &read->record;
    const struct image_record *w = written(image, number, r->version);
    KHO_ASSERT(w != NULL);
    KHO_ASSERT(r->collection == key->collection && r->key_len == key->key_len);
    KHO_ASSERT(memcmp(r->key, key->key, key->key_len) == 0);
    KHO_ASSERT((read->state == WIRE_TOMBSTONE) == (w->len == RIG_TOMBSTONE));
    if (w->len != RIG_TOMBSTONE)
        KHO_ASSERT(r->stored_len == w->len && memcmp(r->value, w->value, w->len) == 0);
}

static bool map_edited(const struct image *image)
{
    for (uint32_t i = 0; i < image->file_count; i++)
        if (image->files[i].was.name.kind == FILE_MAP)
            return image->files[i].dirty[0];
    return false;
}

static void check_keys(struct image *image, struct store *store, uint8_t mode)
{
    bool fixed = (mode & (MODE_FIX_HEADERS | MODE_FIX_BODIES)) != 0;
    bool forged = fixed && (!ENCRYPTED || map_edited(image));
    uint64_t durable = fixed ? image->durable : proven_durable(image);
    for (uint32_t number = 0; number < IMAGE_KEYS; number++) {
        struct image_record any = {.collection = 1 + number % 2, .number = number};
        struct rig_key key = image_key(&any);
        struct store_read read;
        struct wire_probe_response probe;
        uint64_t least = 0;
        for (uint32_t i = 0; i < image->record_count; i++)
            if (image->records[i].number == number && image->records[i].sequence <= durable)
                least = image->records[i].counter;
        store_probe(store, &(struct wire_probe_request){key.collection, key.partition, key.hash}, 1,
                    &probe);

        /* The key of a large record is verified without its value (block.h). */
        if (read_key(image, store, &key, false, &read) == 0 && read.state != WIRE_ABSENT) {
            KHO_ASSERT(kho_bytes_equal(read.record.key, read.record.key_len, key.key, key.key_len));
            KHO_ASSERT(forged || written(image, number, read.record.version) != NULL);
        }
        store_read_end(store, &read);

        int status = read_key(image, store, &key, true, &read);
        /* Check for damage markers only after the read, because the read may have created one. */
        bool known = store_unknown_marker(store, key.partition) == 0 && !store_suspect(store);
        if (status == 0 && read.state != WIRE_ABSENT) {
            KHO_ASSERT(read.state == WIRE_PRESENT || read.state == WIRE_TOMBSTONE);
            if ((mode & MODE_FIX_BODIES) == 0 || ENCRYPTED)
                check_value(image, &key, number, &read);
        }
        if (status == 0 && known && !forged)
            KHO_ASSERT(read.state == WIRE_ABSENT ? least == 0
                                                 : read.record.version.counter >= least);
        if (known && !forged && (probe.state == WIRE_PRESENT || probe.state == WIRE_TOMBSTONE))
            KHO_ASSERT(written(image, number, probe.version) != NULL &&
                       probe.version.counter >= least);
        store_read_end(store, &read);
    }
}

/* Checks that listings and digests count the same entries. */
static void check_tables(const struct store *store)
{
    uint32_t ids[16];
    uint32_t count = store_collections(store, KHO_ALL, ids, KHO_COUNT_OF(ids));
    for (uint32_t c = 0; c < kho_min(count, KHO_COUNT_OF(ids)); c++)
        for (uint32_t p = 0; p < RIG_PARTITIONS; p++) {
            struct wire_digest_entry digest;
            struct wire_list_entry entry;
            struct key_fingerprint from = {0};
            uint64_t entries = 0;
            store_digest(store, ids[c], p, &digest);
            while (entries <= digest.count && store_next(store, ids[c], p, from, &entry)) {
                KHO_ASSERT(key_fingerprint_compare(entry.fingerprint, from) >= 0 &&
                           entry.partition == p);
                entries++;
                from = entry.fingerprint;
                from.low++;
                from.high += from.low == 0;
            }
            KHO_ASSERT(entries == digest.count);
        }
}

/* --- Writing after recovery ------------------------------------------------------------------- */

static void install_map(struct image *image, struct store *store)
{
    static struct rig rig;
    bool done;
    rig_map_build(&rig, 2, 0, 1);
    (void)store_map_set(store, rig.map, rig.map_bytes, NULL, 0, g_now, &done);
    run(image, store, false);
    struct store_done end;
    while (store_next_done(store, &end))
        KHO_ASSERT(end.kind == STORE_DONE_MAP);
}

/* Returns the test key, hashed according to the current map, which the edits may have changed. */
static struct rig_key key_by_map(const struct map *map)
{
    struct rig_key key = rig_key(1, 1000);
    uint16_t separator = KHO_NO_SEPARATOR;
    int at = map != NULL ? map_collection_by_id(map, key.collection) : -1;
    if (map == NULL)
        return key;
    if (at >= 0) {
        struct map_collection collection;
        map_collection(map, (uint32_t)at, &collection);
        separator = collection.separator;
    }
    key.hash = key_hash(key.collection, key.key, key.key_len, map->seed);
    key.partition = key_partition(key.collection, key.key, key.key_len, map->seed, separator,
                                  map->partitions, key.hash);
    return key;
}

/* Writes a record and restarts the store. If the write became durable, a successful read must
 * return it, unless its partition has a damage marker. */
static struct store *write_and_restart(struct image *image, struct store *store)
{
    static const uint8_t value[] = "written after the damage";
    struct rig_key key = key_by_map(store_map(store));
    struct record record = {.collection = 1,
                            .key_len = key.key_len,
                            .version = {T0 + 1000000, 5},
                            .raw_len = sizeof value,
                            .stored_len = sizeof value,
                            .hash = content_hash(value, sizeof value),
                            .key = key.key,
                            .value = value};
    struct store_read read;
    uint64_t sequence = UINT64_MAX;
    int status = store_write(store, key.partition, key.hash, &record, 0, 0, g_now, &sequence);
    run(image, store, false);
    bool taken = status == 0 && store_durable(store) >= sequence;
    g_now.mono_ns += 100000000;
    store_tick(store, g_now);
    run(image, store, false);
    store_stop(store, g_now);
    run(image, store, false);
    KHO_ASSERT(store_phase(store) == STORE_STOPPED);
    store_destroy(store);
    image->bad_file = -1;
    store = start(image, false);
    if (store_phase(store) == STORE_FAILED)
        return store;
    status = store_map(store) != NULL ? read_key(image, store, &key, true, &read) : KHO_EUNKNOWN;
    if (taken && status == 0 && store_unknown_marker(store, key.partition) == 0)
        KHO_ASSERT(read.state == WIRE_PRESENT && read.record.stored_len == sizeof value &&
                   memcmp(read.record.value, value, sizeof value) == 0);
    if (store_map(store) != NULL)
        store_read_end(store, &read);
    return store;
}

int LLVMFuzzerTestOneInput(const uint8_t *bytes, size_t len)
{
    struct fuzz_input in = {bytes, len};
    uint8_t mode = (uint8_t)fuzz_take(&in, 1);
    struct image **slot = &g_images[(mode & MODE_CRASHED) != 0];
    g_verbose = getenv("KHO_FUZZ_EVENTS") != NULL;
    if (*slot == NULL)
        *slot = image_make((mode & MODE_CRASHED) == 0, ENCRYPTED);
    struct image *image = *slot;
    g_now = (struct kho_now){.mono_ns = 1000000000, .wall_ms = 1700000100000};
    for (int i = 0; i < EDITS_MAX && in.len > 0; i++)
        edit(image, &in);
    image_link(image);
    if ((mode & (MODE_FIX_HEADERS | MODE_FIX_BODIES)) != 0)
        fix_checksums(image, (mode & MODE_FIX_BODIES) != 0);
    check_key_id(image);
    struct store *store = start(image, (mode & MODE_REVERSED) != 0);
    if (store_phase(store) == STORE_READY) {
        if ((mode & MODE_MAP) != 0)
            install_map(image, store);
        if (store_map(store) != NULL) {
            check_keys(image, store, mode);
            check_tables(store);
        }
        if ((mode & MODE_WRITE_AFTER) != 0)
            store = write_and_restart(image, store);
    }
    store_destroy(store);
    KHO_ASSERT(g_env.memory_bytes == 0);
    image_reset(image);
    return 0;
}

/* Generates seeds that set header fields to very large numbers. */
static size_t seed_numbers(unsigned n, uint8_t *to)
{
    static const uint8_t fields[] = {8, 56, 64, 72, 80, 88, 96, 136, 224};
    static const uint8_t headers[] = {0, 1, 2, 5, 30, 58, 59, 60};
    if (n >= KHO_COUNT_OF(fields) * KHO_COUNT_OF(headers))
        return 0;
    to[0] = (uint8_t)(n & 1) | MODE_FIX_HEADERS | MODE_WRITE_AFTER;
    to[1] = EDIT_HEADER_LONG;
    kho_store32(to + 2, (uint32_t)fields[n / 8] << 16 | headers[n % 8]);
    kho_store64(to + 6, UINT64_MAX >> (n % 3));
    return 14;
}

size_t fuzz_seed(unsigned n, uint8_t *to, size_t max)
{
    const unsigned kinds = 2 * EDIT_KINDS + 4;
    if (max < 64)
        return 0;
    if (n >= kinds)
        return seed_numbers(n - kinds, to);
    memset(to, 0, 64);
    to[0] = (uint8_t)(n & 1) | (uint8_t)(n % 3 == 0 ? MODE_WRITE_AFTER : MODE_FIX_HEADERS);
    if (n < 4)
        return 1;
    to[1] = (uint8_t)(n / 2 - 2);
    kho_store32(to + 2, 0x01000000u * (n % 5) + 777 * n);
    kho_store32(to + 6, 0x00012300u + n);
    return 1 + 5 + (to[1] == EDIT_HEADER_LONG ? 8 : 3);
}
