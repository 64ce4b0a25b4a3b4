/* search_test.c: a search finds exactly the accesses to a key or a group, with either index
 * and without one, and merges the entries of the replicas. */
#include <errno.h>
#include <fcntl.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <unistd.h>

#include <internal/base/family.h>
#include <internal/program/signals.h>
#include <internal/proto/audit_directory.h>
#include <internal/proto/wire.h>

#include "client/tools/ops/audit/archive/mapping_guard.h"
#include "client/tools/ops/audit/archive/search.h"
#include "client/tools/ops/audit/archive/targets.h"
#include "client/tools/ops/audit/archive/verification.h"
#include "tests/lib/archive_site.h"
#include "tests/lib/unit.h"

static char dir[64];
static struct site site;
static struct search search;
static struct period period;
static bool compact;

static int setup(void **state)
{
    (void)state;
    strcpy(dir, "/dev/shm/kho-search-XXXXXX");
    assert_non_null(mkdtemp(dir));
    site_init(&site, dir, NULL);
    site.compact = compact;
    site_map(&site);
    period = (struct period){0, UINT64_MAX};
    return 0;
}

static int teardown(void **state)
{
    (void)state;
    search_fini(&search);
    search = (struct search){0};
    site_fini(&site);
    site_remove(dir);
    return 0;
}

static void log_key(uint32_t node, const char *service, uint8_t action, uint32_t collection,
                    const char *key)
{
    site.writer.now_ms++;
    site_begin(&site, node);
    site_client(&site, "bystander", "none");
    site_key(&site, site_client(&site, service, "test"), action, collection, key);
    site_end(&site);
}

static void log_range(const char *service, uint8_t action, uint32_t collection,
                      struct audit_key first, struct audit_key last)
{
    site.writer.now_ms += 3000;
    site_begin(&site, 0);
    site_range(&site, site_client(&site, service, "test"), action, collection, first, last);
    site_end(&site);
}

static void volume_end(void)
{
    site.writer.now_ms += 86400000;
    assert_int_equal(writer_expire(&site.writer, 0, site.writer.now_ms), 0);
    site_commit(&site);
}

static void find(const char *collection, const char *key, bool group)
{
    site_commit(&site);
    search_fini(&search);
    assert_int_equal(search_open(&search, dir), 0);
    search.period = period;
    assert_int_equal(search_add(&search, collection,
                                (struct crypto_bytes){(const uint8_t *)key, strlen(key)}, group),
                     0);
    search_run(&search);
}

/* Returns the accesses as "SERVICE VERB ENTRIES; ". The entries are followed by "xTIMES" for a
 * repetition, by a '?' if the access is uncertain, by "again" if it claims to be a rewrite, and by
 * any section other than the first. */
static const char *answer(void)
{
    static const char *const sections[] = {"", " bulk", " maintenance"};
    static const char *const verbs[VERBS] = {
        "read",     "scanned",        "erased",        "deleted",        "wrote",
        "copied",   "refused_change", "refused_read",  "refused_lookup", "listed",
        "followed", "found_nothing",  "failed_change", "looked_up",      "failed"};
    static char text[1024];
    size_t len = 0;
    text[0] = '\0';
    for (size_t i = 0; i < search.access_count; i++) {
        const struct access *access = &search.accesses[i];
        len += (size_t)sprintf(text + len, "%s ", (const char *)access->client->data);
        for (enum verb verb = 0; verb < VERBS; verb++)
            if ((access->verbs >> verb & 1) != 0)
                len += (size_t)sprintf(text + len, "%s ", verbs[verb]);
        len += (size_t)sprintf(text + len, "%u", (unsigned)access->entries);
        if (access->times > 1)
            len += (size_t)sprintf(text + len, "x%u", access->times);
        len += (size_t)sprintf(text + len, "%s%s%s; ", access->uncertain ? "?" : "",
                               access->claims_rewrite ? " again" : "", sections[access->section]);
    }
    return text;
}

static const char *who(const char *collection, const char *key, bool group)
{
    find(collection, key, group);
    return answer();
}

/* Checks the answer from the last volume, and then from its index. */
static void assert_who(const char *collection, const char *key, bool group, const char *expected)
{
    assert_string_equal(who(collection, key, group), expected);
    volume_end();
    assert_string_equal(who(collection, key, group), expected);
    assert_int_equal(search.damaged_volumes, 0);
}

/* Logs one step of a call about "x" on every replica. */
static void log_step(const char *service, uint8_t action, uint8_t outcome)
{
    struct audit_key key = site_locate(&site, SITE_NOTES, "x");
    key.outcome = outcome;
    for (uint32_t node = 0; node < SITE_NODES; node++) {
        site.writer.now_ms++;
        site_begin(&site, node);
        site_located(&site, site_client(&site, service, "test"), action, SITE_NOTES, key);
        site_end(&site);
    }
}

static void log_read(const char *service, uint32_t node)
{
    log_key(node, service, AUDIT_ACTION_READ, SITE_NOTES, "x");
}

static void one_call_is_one_access(void **state)
{
    (void)state;
    site.call = 1; /* a put whose first ballot is refused */
    log_step("civil", AUDIT_ACTION_PREPARE, AUDIT_ABSENT);
    log_step("civil", AUDIT_ACTION_PUT, AUDIT_FAILED);
    site.ballot++;
    log_step("civil", AUDIT_ACTION_PREPARE, AUDIT_ABSENT);
    log_step("civil", AUDIT_ACTION_PUT, AUDIT_OK);
    for (site.call = 2; site.call <= 3; site.call++) { /* two gets, of which the second rewrites */
        log_read("tax", 0);
        log_key(1, "tax", AUDIT_ACTION_PROBE, SITE_NOTES, "x");
        if (site.call == 3)
            log_step("tax", AUDIT_ACTION_COPY, AUDIT_OK);
    }
    log_step("tax", AUDIT_ACTION_PROBE, AUDIT_OK);
    log_step("tax", AUDIT_ACTION_PREPARE, AUDIT_DENIED);
    site.call++; /* a writer's get rewrites the record without proof */
    log_read("civil", 0);
    site.flags = AUDIT_ENTRY_AGAIN;
    log_step("civil", AUDIT_ACTION_PUT, AUDIT_OK);
    site.flags = 0;
    site.call++;
    log_step("civil", AUDIT_ACTION_DELETE, AUDIT_OK);
    log_step("civil", AUDIT_ACTION_ERASE, AUDIT_OK);
    log_key(0, "civil", AUDIT_ACTION_READ, SITE_NOTES, "y");
    log_key(0, "civil", AUDIT_ACTION_READ, SITE_CARS, "x");
    assert_who("notes", "x", false,
               "civil wrote 12; tax read 2; tax read 5; tax refused_change 6; "
               "civil read wrote 4 again; civil erased 6; ");
}

static void a_reused_call_id_hides_nothing(void **state)
{
    (void)state;
    site.call = 7;
    log_step("thief", AUDIT_ACTION_READ, AUDIT_OK);
    log_read("thief", 0);
    site.writer.now_ms += 61000;
    log_read("thief", 0);
    strcpy(site.actor, "another official");
    log_read("thief", 0);
    for (site.ballot = 0; site.ballot < 2; site.ballot++)
        log_step("forger", AUDIT_ACTION_PUT, AUDIT_OK);
    log_read("forger", 0);
    log_step("forger", AUDIT_ACTION_PREPARE, AUDIT_DENIED);
    log_read("poller", 0);
    for (int i = 0; i < 20; i++)
        log_key(0, "poller", AUDIT_ACTION_PROBE, SITE_NOTES, "x");
    site.call = 0;
    log_read("raw", 0);
    log_read("raw", 0);
    assert_who("notes", "x", false,
               "thief read 4x4; thief read 1; thief read 1; forger read wrote refused_change 10x2; "
               "poller read looked_up 21x20; raw read 1; raw read 1; ");
}

/* A client chooses the origin of its record, so any write or delete can claim to be a rewrite. */
static void a_claimed_rewrite_hides_no_change(void **state)
{
    (void)state;
    site.call = 1;
    log_read("forger", 0);
    log_step("eraser", AUDIT_ACTION_READ, AUDIT_DENIED);
    site.flags = AUDIT_ENTRY_AGAIN;
    log_step("forger", AUDIT_ACTION_PUT, AUDIT_OK);
    log_step("eraser", AUDIT_ACTION_DELETE, AUDIT_OK);
    assert_who("notes", "x", false,
               "forger read wrote 4 again; eraser deleted refused_read 6 again; ");
}

/* The archive has the later of two calls first, because another node has logged it. */
static void calls_in_one_millisecond_keep_their_order(void **state)
{
    (void)state;
    site.call = 2;
    log_key(0, "civil", AUDIT_ACTION_DELETE, SITE_NOTES, "x");
    site.writer.now_ms--;
    site.call = 1;
    log_read("civil", 1);
    assert_who("notes", "x", false, "civil read 1; civil deleted 1; ");
}

static void log_partitions(const char *service, uint8_t action, uint16_t first, uint16_t last)
{
    log_range(service, action, SITE_NOTES, (struct audit_key){.partition = first},
              (struct audit_key){.partition = last, .fingerprint = {UINT64_MAX, UINT8_MAX}});
}

static void only_what_the_nodes_saw_makes_a_call_bulk_or_maintenance(void **state)
{
    struct audit_key key = site_locate(&site, SITE_NOTES, "x");
    const uint16_t last = SITE_PARTITIONS - 1;
    (void)state;
    site.call = 1; /* a scan lists partition by partition, and then streams many pages */
    for (uint16_t partition = 0; partition <= last; partition++)
        log_partitions("census", AUDIT_ACTION_LIST, partition, partition);
    site.flags = AUDIT_ENTRY_PAGE;
    for (int page = 0; page < 30; page++)
        log_partitions("census", AUDIT_ACTION_EXPORT, 0, last);
    log_partitions("streamer", AUDIT_ACTION_EXPORT, 0, last);
    site.flags = AUDIT_ENTRY_NO_KEY;
    log_read("fetcher", 0);
    site.flags = 0;
    log_range("narrow", AUDIT_ACTION_EXPORT, SITE_NOTES, key, key);
    log_partitions("cover", AUDIT_ACTION_LIST, 0, last);
    log_read("cover", 0);
    assert_who("notes", "x", false,
               "census scanned 31 bulk; streamer scanned 1; fetcher read 1; narrow scanned 1; "
               "cover read 2; ");

    period.from_ms = site.writer.now_ms;
    strcpy(site.actor, KHO_ACTOR_EXPIRY);
    log_partitions("pretender", AUDIT_ACTION_EXPORT, 0, last);
    log_partitions("admin", AUDIT_ACTION_EXPORT, 0, last);
    site.call++;
    log_range("admin", AUDIT_ACTION_EXPORT, SITE_NOTES, key, key);
    site.call = 0; /* a repair, and a get in the midst of it */
    site.actor[0] = '\0';
    site.flags = AUDIT_ENTRY_NO_KEY;
    log_read("admin", 0);
    site.flags = 0;
    log_key(1, "admin", AUDIT_ACTION_COPY, SITE_NOTES, "x");
    log_read("admin", 0);
    assert_who("notes", "x", false,
               "pretender scanned 1 bulk; admin scanned 1 bulk; admin scanned 1; "
               "admin read copied 2; admin read 1; ");

    period.from_ms = site.writer.now_ms;
    log_partitions("admin", AUDIT_ACTION_LIST, 0, last);
    assert_who("notes", "x", false, "admin listed 1 maintenance; ");
}

static void a_search_covers_the_data_set(void **state)
{
    (void)state;
    site.collections[0].dataset = site.collections[1].dataset = 77;
    site.collections[1].kind = KHO_COLLECTION_HOLD;
    strcpy(site.collections[1].name, "kho.hold.case-17.1");
    site_map(&site);
    log_key(0, "tax", AUDIT_ACTION_READ, SITE_PEOPLE, "an/id");
    log_key(0, "court", AUDIT_ACTION_READ, SITE_CARS, "an/id");
    log_key(0, "other", AUDIT_ACTION_READ, SITE_NOTES, "an/id");
    assert_who("people", "an/id", false, "tax read 1; court read 1; ");
    assert_string_equal(search_collection(&search, SITE_CARS)->name, "kho.hold.case-17.1");
    assert_true(search_reveals_case(&search, "Lan, CASE-17"));
    assert_false(search_reveals_case(&search, "Lan, case-18"));
    assert_false(search_reveals_case(&search, "showcase-17, case-170"));
    assert_true(search_reveals_case(&search, "case-170, case-17b"));
}

/* Finds the key of another group in the partition of "an". */
static void neighbour_find(uint32_t collection, char ret_key[32])
{
    uint16_t partition = site_locate(&site, collection, "an").partition;
    for (unsigned i = 0; i == 0 || site_locate(&site, collection, ret_key).partition != partition;
         i++)
        snprintf(ret_key, 32, "%u/id", i);
}

static void a_probe_belongs_to_the_group_of_its_fingerprint(void **state)
{
    char neighbour[32];
    (void)state;
    neighbour_find(SITE_CARS, neighbour);
    log_key(0, "early", AUDIT_ACTION_PROBE, SITE_CARS, "an/1");
    log_key(0, "other", AUDIT_ACTION_PROBE, SITE_CARS, neighbour);
    volume_end();
    log_key(0, "tax", AUDIT_ACTION_READ, SITE_CARS, "an/1");
    log_key(0, "tax", AUDIT_ACTION_READ, SITE_CARS, "an/2");
    log_key(0, "other", AUDIT_ACTION_READ, SITE_CARS, neighbour);
    log_key(0, "guess", AUDIT_ACTION_PROBE, SITE_CARS, "an/3");
    assert_who("cars", "an", true,
               "early looked_up 1; tax read 1; tax read 1; guess looked_up 1?; ");

    /* The start of the fingerprint rules out other groups. */
    neighbour_find(SITE_PEOPLE, neighbour);
    log_key(0, "other", AUDIT_ACTION_PROBE, SITE_PEOPLE, neighbour);
    log_key(0, "guess", AUDIT_ACTION_PROBE, SITE_PEOPLE, "an/3");
    assert_who("people", "an/any", true, "guess looked_up 1?; ");
    assert_int_equal(search_add(&search, "notes", (struct crypto_bytes){site.block, 1}, true),
                     -EINVAL);
}

enum { SCANS = 4 };

static void log_located(const char *service, uint8_t action, uint8_t flags, struct audit_key key)
{
    site.writer.now_ms++;
    site.flags = flags;
    site_begin(&site, 0);
    site_located(&site, site_client(&site, service, "test"), action, SCANS, key);
    site_end(&site);
}

static void scans_create(void)
{
    site.collections[2] = (struct map_collection){
        .name = "scans", .id = SCANS, .since = SCANS, .separator = '/', .objects = true};
    site_map(&site);
}

/* The decoy shares the index's 32 bits with a chunk, and then its whole fingerprint. */
static void a_decoy_hides_no_download(void **state)
{
    scans_create();
    struct audit_key chunk = site_locate(&site, SCANS, "an/chunk"), decoy = chunk;
    (void)state;
    chunk.group = 0;
    decoy.group ^= 2;
    decoy.fingerprint.low ^= 1;
    log_located("spy", AUDIT_ACTION_READ, AUDIT_ENTRY_NO_KEY, chunk);
    log_located("prober", AUDIT_ACTION_PROBE, 0, chunk);
    log_located("spy", AUDIT_ACTION_STAT, 0, decoy);
    assert_who("scans", "an/id", false, "spy read 1?; ");
    assert_who("scans", "an", true, "spy read 1?; prober looked_up 1?; ");
    decoy.fingerprint = chunk.fingerprint;
    log_located("spy", AUDIT_ACTION_PUT, 0, decoy);
    assert_who("scans", "an", true, "spy read 1?; ");
    log_key(0, "spy", AUDIT_ACTION_PUT, SCANS, "an/chunk");
    assert_who("scans", "an/id", false, "spy read 1?; ");
}

static void an_earlier_read_hides_no_download(void **state)
{
    scans_create();
    struct audit_key a = site_locate(&site, SCANS, "an/a"), b = site_locate(&site, SCANS, "an/b");
    (void)state;
    site.call = 1;
    log_located("spy", AUDIT_ACTION_READ, 0, a);
    log_located("spy", AUDIT_ACTION_READ, 0, b);
    for (site.call = 2; site.call < 5; site.call++)
        log_located("spy", AUDIT_ACTION_READ, AUDIT_ENTRY_CHUNK, site_locate(&site, SCANS, "an/c"));
    log_located("spy", AUDIT_ACTION_READ, AUDIT_ENTRY_CHUNK, a);
    log_located("spy", AUDIT_ACTION_READ, AUDIT_ENTRY_CHUNK, b);
    assert_who("scans", "an", true, "spy read 2; spy read 3; spy read 2; ");
    assert_int_equal(search.accesses[1].chunks, 3);
    assert_int_equal(search.accesses[2].records, 2);
}

static void a_download_by_two_clients_is_one_line(void **state)
{
    scans_create();
    (void)state;
    site.call = 2;
    log_located("gateway", AUDIT_ACTION_READ, 0, site_locate(&site, SCANS, "an/a"));
    site.call = 1;
    site.writer.now_ms--; /* both calls are in one millisecond */
    log_located("gateway", AUDIT_ACTION_READ, AUDIT_ENTRY_CHUNK, site_locate(&site, SCANS, "an/a"));
    assert_who("scans", "an/a", false, "gateway read 2; ");
    assert_int_equal(search.accesses[0].chunks, 1);
}

static void a_lone_chunk_keeps_its_place_within_a_millisecond(void **state)
{
    scans_create();
    (void)state;
    site.call = 1;
    log_located("spy", AUDIT_ACTION_READ, AUDIT_ENTRY_CHUNK, site_locate(&site, SCANS, "an/a"));
    site.call = 2;
    site.writer.now_ms--;
    log_located("gateway", AUDIT_ACTION_READ, 0, site_locate(&site, SCANS, "an/a"));
    assert_who("scans", "an/a", false, "spy read 1; gateway read 1; ");
}

static void a_lesser_deed_in_the_same_call_hides_nothing(void **state)
{
    scans_create();
    struct audit_key key = site_locate(&site, SCANS, "an/a"),
                     absent = site_locate(&site, SCANS, "an/b");
    (void)state;
    absent.outcome = AUDIT_ABSENT;
    site.call = 1;
    log_located("guesser", AUDIT_ACTION_READ, 0, absent);
    log_located("guesser", AUDIT_ACTION_STAT, 0, key);
    log_located("writer", AUDIT_ACTION_DELETE, 0, absent);
    log_located("writer", AUDIT_ACTION_STAT, 0, key);
    log_located("lister", AUDIT_ACTION_READ, 0, key);
    key.group = absent.group = 0;
    log_range("lister", AUDIT_ACTION_EXPORT, SCANS, absent, absent);
    for (int i = 0; i < 3; i++)
        log_range("poller", AUDIT_ACTION_EXPORT, SCANS, key, key);
    log_range("pager", AUDIT_ACTION_EXPORT, SCANS, key, key);
    log_range("pager", AUDIT_ACTION_EXPORT, SCANS, absent, absent);
    assert_who("scans", "an", true,
               "guesser found_nothing looked_up 2; writer deleted 2; lister read scanned 2x2; "
               "poller scanned 3x3?; pager scanned 2?; ");
    assert_true(search.accesses[1].saw_metadata);
}

static void a_collection_cannot_pose_as_a_hold(void **state)
{
    (void)state;
    site.collections[0].kind = KHO_COLLECTION_HOLD;
    site.collections[0].dataset = site.collections[1].dataset = 77;
    strcpy(site.collections[0].name, "kho.hold.a.1");
    site_map(&site);
    log_key(0, "admin", AUDIT_ACTION_READ, SITE_PEOPLE, "an/id");
    assert_who("cars", "an/id", false, "admin read 1; ");
    search_omit_holds(&search);
    assert_int_equal(search.access_count, 1);
}

static void a_claimed_rewrite_is_not_combined_with_a_write(void **state)
{
    (void)state;
    site.call = 1;
    log_read("civil", 0);
    site.flags = AUDIT_ENTRY_AGAIN;
    log_step("civil", AUDIT_ACTION_PUT, AUDIT_OK);
    site.flags = 0;
    site.call++;
    log_step("civil", AUDIT_ACTION_PUT, AUDIT_OK);
    who("notes", "x", false);
    assert_int_equal(accesses_summarise(search.accesses, search.access_count), 2);
    assert_true(search.accesses[1].continues && !search.accesses[1].claims_rewrite);
}

static void listings_count_if_they_covered_the_key(void **state)
{
    struct audit_key key = site_locate(&site, SITE_PEOPLE, "an/id");
    struct audit_key start = {0}, end = {SITE_PARTITIONS - 1, 0, {UINT64_MAX, UINT8_MAX}, 0, 0};
    struct audit_key own = key, foreign = key, before, after;
    (void)state;
    key.group = 0;
    before = after = key;
    before.fingerprint.high--;
    after.fingerprint.high++;
    foreign.group ^= 1;
    site.call = 1;
    log_range("exact", AUDIT_ACTION_LIST, SITE_PEOPLE, key, key);
    log_range("before", AUDIT_ACTION_LIST, SITE_PEOPLE, before, before);
    log_range("after", AUDIT_ACTION_LIST, SITE_PEOPLE, after, after);
    log_range("group", AUDIT_ACTION_LIST, SITE_PEOPLE, own, after);
    log_range("foreign", AUDIT_ACTION_LIST, SITE_PEOPLE, foreign, after);
    log_range("cars", AUDIT_ACTION_LIST, SITE_CARS, start, end);
    log_range("repair", AUDIT_ACTION_EXPORT, KHO_ALL, start, end);
    for (int i = 0; i < 100; i++)
        log_range("mirror", AUDIT_ACTION_CHANGES, SITE_PEOPLE, start, end);
    assert_who(
        "people", "an/id", false,
        "exact listed 1; group listed 1; repair scanned 1 bulk; mirror followed 100x100 bulk; ");
    assert_string_equal(who("people", "an", true),
                        "exact listed 1?; before listed 1?; after listed 1?; group listed 1; "
                        "repair scanned 1 bulk; mirror followed 100x100 bulk; ");
}

static void a_name_stands_for_every_collection_that_had_it(void **state)
{
    struct audit_key end = {SITE_PARTITIONS - 1, 0, {UINT64_MAX, UINT8_MAX}, 0, 0};
    (void)state;
    log_key(0, "first", AUDIT_ACTION_READ, SITE_NOTES, "x");
    log_key(0, "second", AUDIT_ACTION_READ, SITE_CARS, "x");
    log_range("repair", AUDIT_ACTION_EXPORT, KHO_ALL, (struct audit_key){0}, end);
    site.collection_count--;
    strcpy(site.collections[1].name, "notes");
    site_map(&site);
    assert_who("notes", "x", false, "first read 1; second read 1; repair scanned 1 bulk; ");
    assert_who("cars", "x", false, "second read 1; repair scanned 1 bulk; ");
    assert_int_equal(search_add(&search, "boats", (struct crypto_bytes){site.block, 1}, false),
                     KHO_ENOCOLLECTION);
}

static void a_map_with_a_full_table_of_names_is_archived(void **state)
{
    static const uint8_t rows[NAME_ROWS_MAX * NAME_ROW_SIZE];
    (void)state;
    site.compact = true;
    site.names = (struct name_rows){rows, NAME_ROWS_MAX};
    strcpy(site.collections[0].name, "citizens");
    site_map(&site);
    site_commit(&site);
    assert_int_equal(site_reopen(&site), 0);

    log_key(0, "tax", AUDIT_ACTION_READ, SITE_PEOPLE, "an/1");
    assert_who("citizens", "an/1", false, "tax read 1; ");
    assert_true(search.head.maps_length > sizeof rows);
}

static void copies_and_renamed_collections_keep_their_own_names(void **state)
{
    (void)state;
    site.collections[0].dataset = 0x700000001;
    site.collections[1].dataset = family_copy_id(site.collections[0].dataset, 2);

    /* A running collector first sees the copy while the restore is filling it. */
    site.collections[1].state = KHO_COLLECTION_FILLING;
    site_map(&site);
    site.collections[1].state = KHO_COLLECTION_LIVE;
    site_map(&site);

    log_key(0, "copy", AUDIT_ACTION_READ, SITE_CARS, "an/1");
    log_key(0, "original", AUDIT_ACTION_READ, SITE_PEOPLE, "an/1");
    assert_who("cars", "an/1", false, "copy read 1; ");
    assert_who("people", "an/1", false, "copy read 1; original read 1; ");
    assert_string_equal(search_given_name(&search, SITE_CARS), "cars");

    /* The two collections swap their names, and then swap them back. */
    for (int swapped = 1; swapped >= 0; swapped--) {
        strcpy(site.collections[0].name, swapped ? "notes" : "people");
        strcpy(site.collections[2].name, swapped ? "people" : "notes");
        site_map(&site);
        find("people", "an/1", false);
        assert_string_equal(search_collection(&search, SITE_PEOPLE)->name,
                            site.collections[0].name);
        assert_string_equal(search_collection(&search, SITE_NOTES)->name, site.collections[2].name);
    }
}

static void a_copy_that_was_gone_before_the_period_is_not_searched(void **state)
{
    (void)state;
    site.collections[0].dataset = 0x700000001;
    site.collections[1].dataset = family_copy_id(site.collections[0].dataset, 2);
    site_map(&site);
    site.collections[1] = site.collections[2];
    site.collections[2] = (struct map_collection){.name = "boats", .id = SITE_COLLECTIONS + 1};
    site_map(&site);
    find("people", "an/1", false);
    assert_non_null(search_collection(&search, SITE_CARS));

    period.from_ms = site.writer.now_ms + 1;
    find("people", "an/1", false);
    assert_null(search_collection(&search, SITE_CARS));
    assert_int_equal(search.name_count, 1);
}

static void a_group_search_reports_where_the_group_does_not_exist(void **state)
{
    (void)state;
    find("people", "an", true);
    assert_int_equal(search.ungrouped_count, 0);

    /* One predecessor has no separator, and one has another. */
    site.collection_count = 0;
    site_map(&site);
    site.collection_count = SITE_COLLECTIONS;
    site.epoch += SITE_COLLECTIONS;
    const uint16_t separators[SITE_COLLECTIONS] = {KHO_NO_SEPARATOR, ':', '/'};
    for (uint32_t i = 0; i < SITE_COLLECTIONS; i++)
        site.collections[i] =
            (struct map_collection){.name = "land",
                                    .id = SITE_COLLECTIONS + 1 + i,
                                    .separator = separators[i],
                                    .dataset = 0x700000001,
                                    .state = i < 2 ? KHO_COLLECTION_TRASHED : KHO_COLLECTION_LIVE};
    site_map(&site);

    find("land", "an/1", false);
    assert_int_equal(search.ungrouped_count, 0);
    find("land", "an", true);
    assert_int_equal(search.ungrouped_count, 2);
    assert_int_equal(search.ungrouped[1].known->scheme.separator, ':');
    assert_non_null(search_collection(&search, SITE_COLLECTIONS + 2));

    /* In the predecessor, this name would select the group "an", which is another person's. */
    find("land", "an:2", true);
    assert_int_equal(search.ungrouped_count, 2);
    assert_null(search_collection(&search, SITE_COLLECTIONS + 2));

    /* A collection does not matter for a period after an archived map that lacks it. */
    site.collections[1] = site.collections[2];
    site.collections[2] = (struct map_collection){.name = "boats", .id = 2 * SITE_COLLECTIONS + 1};
    site_map(&site);
    period.from_ms = site.writer.now_ms + 1;
    find("land", "an", true);
    assert_int_equal(search.ungrouped_count, 1);
    assert_false(search.ungrouped[0].known->has_groups);
}

static void the_period_selects_accesses_and_gaps(void **state)
{
    (void)state;
    log_key(0, "early", AUDIT_ACTION_READ, SITE_NOTES, "x");
    volume_end();
    period.from_ms = site.writer.now_ms + 1;
    log_key(1, "inside", AUDIT_ACTION_READ, SITE_NOTES, "x");
    period.until_ms = site.writer.now_ms;
    log_key(1, "late", AUDIT_ACTION_READ, SITE_NOTES, "x");
    volume_end();
    site.headers[0].flags = site.headers[1].flags = AUDIT_BLOCK_GAP;
    log_key(0, "late", AUDIT_ACTION_READ, SITE_NOTES, "x");
    log_key(1, "late", AUDIT_ACTION_READ, SITE_NOTES, "x");
    assert_who("notes", "x", false, "inside read 1; ");
    assert_int_equal(search.gap_count, 1);
    assert_string_equal(search.gaps[0].node, "a");
}

/* The retention period removes the note that auditing was turned off, but not the map. */
static void the_maps_show_when_auditing_was_off(void **state)
{
    (void)state;
    log_key(0, "tax", AUDIT_ACTION_READ, SITE_NOTES, "x");
    uint64_t off_ms = site.writer.now_ms;
    site.collections[2].unaudited = true;
    site_map(&site);
    volume_end();
    site.writer.now_ms += 2000;
    assert_int_equal(writer_expire(&site.writer, 1, site.writer.now_ms), 0);
    assert_string_equal(who("notes", "x", false), "");
    assert_int_equal(search.unaudited_count, 1);
    assert_int_equal(search.unaudited[0].from_ms, off_ms);
    assert_int_equal(search.unaudited[0].until_ms, UINT64_MAX);
    who("cars", "x", false);
    assert_int_equal(search.unaudited_count, 0);

    site.collections[2].unaudited = false;
    site_map(&site);
    who("notes", "x", false);
    assert_int_equal(search.unaudited_count, 1);
    assert_int_equal(search.unaudited[0].until_ms, site.writer.now_ms);
    period.from_ms = site.writer.now_ms + 1;
    who("notes", "x", false);
    assert_int_equal(search.unaudited_count, 0);

    /* It is unknown since when a collection that is new to the archive has been unaudited. */
    site.collections[2] = (struct map_collection){
        .name = "boats", .id = 4, .since = 4, .separator = '/', .unaudited = true};
    site_map(&site);
    period = (struct period){0, SITE_START_MS};
    who("boats", "x", false);
    assert_int_equal(search.unaudited_count, 1);
}

/* The map that turned auditing off was dated by clocks that were ahead. */
static void a_wrong_time_hides_no_period_without_auditing(void **state)
{
    (void)state;
    log_key(0, "tax", AUDIT_ACTION_READ, SITE_NOTES, "x");
    uint64_t now_ms = site.writer.now_ms;
    site.writer.now_ms += 3 * UINT64_C(86400000);
    site.collections[2].unaudited = true;
    site_map(&site);
    site.writer.now_ms = now_ms + 2000;
    site_map(&site);
    site.writer.now_ms += 4 * UINT64_C(86400000);
    site.collections[2].unaudited = false;
    site_map(&site);
    period = (struct period){now_ms, now_ms + 1000};
    who("notes", "x", false);
    assert_int_equal(search.unaudited_count, 1);
}

static void log_directory(const char *node, struct kho_id incarnation)
{
    struct audit_directory_text statement;
    char text[160];
    int len = snprintf(text, sizeof text, "map of epoch 9: node x added; %s",
                       audit_directory_format(node, &incarnation, &statement));
    site_begin(&site, 0);
    site_entry(&site, &(struct audit_entry){.kind = AUDIT_EVENT,
                                            .action = AUDIT_ACTION_MAP,
                                            .client = AUDIT_NO_CLIENT,
                                            .body = (const uint8_t *)text,
                                            .body_len = (uint16_t)len});
    site_end(&site);
}

/* A node has joined and left while the collector was down, so only other nodes' logs name it. */
static void a_node_that_no_archived_map_has_is_a_gap(void **state)
{
    const struct kho_id unknown = {{0xd9, [15] = 0x0f}};
    struct verification found = {.dir = dir, .crypto = site.parties.admin};
    (void)state;
    log_directory("b", site.nodes[1].incarnation);
    log_directory("d", unknown);
    log_directory("d", unknown);
    assert_non_null(checkpoint_find(&site.writer.head, &unknown, 0));
    assert_who("notes", "x", false, "");
    assert_int_equal(search.gap_count, 1);
    assert_string_equal(search.gaps[0].node, "d");
    assert_string_equal(gap_kind(&search.gaps[0]), "uncollected");
    assert_int_equal(verification_run(&found), 0);
    assert_int_equal(found.change_count, 0);
    assert_int_equal(found.gap_count, 1);
    verification_fini(&found);
    period.from_ms = site.writer.now_ms;
    site_map(&site);
    who("notes", "x", false);
    assert_int_equal(search.gap_count, 0);

    /* If the map was merely late, the gap disappears. */
    period.from_ms = 0;
    log_key(2, "tax", AUDIT_ACTION_READ, SITE_NOTES, "x");
    site.nodes[2].incarnation = unknown;
    site_map(&site);
    who("notes", "x", false);
    assert_int_equal(search.gap_count, 0);

    /* A hostile node can add only a limited number of chains, and that hides no later gap. */
    for (uint32_t i = 0; i < 300; i++)
        log_directory("e", (struct kho_id){{0xee, (uint8_t)i, (uint8_t)(i >> 8)}});
    assert_true(site.writer.head.chain_count < 300);
    period.from_ms = ++site.writer.now_ms;
    log_directory("f", (struct kho_id){{0xff}});
    who("notes", "x", false);
    assert_int_equal(search.gap_count, 1);
}

static void a_damaged_index_hides_nothing_and_a_missing_volume_is_reported(void **state)
{
    struct path path;
    (void)state;
    log_key(0, "tax", AUDIT_ACTION_READ, SITE_NOTES, "x");
    volume_end();
    int fd = open(index_path(dir, 1, &path), O_WRONLY);
    assert_int_equal(pwrite(fd, "damage", 6, lseek(fd, -INDEX_ROW, SEEK_END)), 6);
    close(fd);
    assert_who("notes", "x", false, "tax read 1; ");
    assert_int_equal(unlink(volume_path(dir, 1, &path)), 0);
    assert_string_equal(who("notes", "x", false), "");
    assert_int_equal(search.damaged_volumes, 1);
}

static void an_event_is_listed_once_and_can_be_escaped(void **state)
{
    static const uint8_t text[] = "\033[2J 100%\n\xff";
    (void)state;
    for (uint32_t node = 0; node < SITE_NODES; node++) {
        site_begin(&site, node);
        site_entry(&site,
                   &(struct audit_entry){.kind = AUDIT_EVENT,
                                         .action = AUDIT_ACTION_MAP,
                                         .client = (uint16_t)node, /* there is no such client */
                                         .body = text,
                                         .body_len = sizeof text});
        site_end(&site);
    }
    volume_end();
    assert_int_equal(search_open(&search, dir), 0);
    search.events = true;
    search_run(&search);
    assert_int_equal(search.access_count, 1);
    assert_int_equal(search.accesses[0].source_count, SITE_NODES);
    assert_null(search.accesses[0].client);
    struct key_text escaped;
    bytes_escape(search.accesses[0].text->data, search.accesses[0].text->len, &escaped);
    assert_string_equal(escaped.text, "%1B%5B2J%20100%25%0A%FF%00");
}

/* --- Large archives --------------------------------------------------------------------------- */

/* Most other volumes are removed, so a search that opened one of them would report it. Those with
 * even numbers may share their record in the file `periods` with a wanted one. */
static void a_search_opens_only_the_volumes_of_its_period_and_those_with_notes(void **state)
{
    enum { NOTE = 3, WANTED = 13, LATE = 27, VOLUMES = 40 };
    struct path path;
    (void)state;
    for (uint32_t number = 1; number <= VOLUMES; number++) {
        uint64_t now_ms = site.writer.now_ms;
        if (number == NOTE) {
            site_begin(&site, 0);
            site_entry(&site, &(struct audit_entry){.kind = AUDIT_EVENT,
                                                    .action = AUDIT_ACTION_NOTE,
                                                    .collection = SITE_NOTES,
                                                    .body = (const uint8_t *)"off",
                                                    .body_len = 3});
            site_end(&site);
        }
        if (number == WANTED)
            period = (struct period){now_ms, now_ms + 1000};
        if (number == LATE) /* a node has been away */
            site.writer.now_ms = period.from_ms + 500;
        log_read(number == LATE ? "late" : "tax", number == LATE);
        site.writer.now_ms = now_ms;
        volume_end();
    }
    for (uint32_t number = 1; number <= VOLUMES; number++)
        if (number % 4 != 0 && (number + 1) / 2 != (WANTED + 1) / 2 && number != NOTE &&
            number != LATE)
            assert_int_equal(unlink(volume_path(dir, number, &path)), 0);
    assert_string_equal(who("notes", "x", false), "tax read 1; late read 1; ");
    assert_int_equal(search.note_count, 1);
    assert_int_equal(search.damaged_volumes, 0);
}

/* The volume has several parts, and the reads are in different ones. */
static void the_pages_of_a_feed_are_counted_but_not_kept(void **state)
{
    const struct audit_key end = {SITE_PARTITIONS - 1, 0, {UINT64_MAX, UINT8_MAX}, 0, 0};
    (void)state;
    site.call = 1;
    for (uint32_t i = 0; i < 9000; i++) {
        site.writer.now_ms = SITE_START_MS + i * UINT64_C(1000);
        site_begin(&site, i % SITE_NODES);
        uint16_t mirror = site_client(&site, "mirror", "test");
        site_range(&site, mirror, AUDIT_ACTION_CHANGES, SITE_PEOPLE, (struct audit_key){0}, end);
        if (i % 4000 == 1)
            site_key(&site, site_client(&site, "tax", "test"), AUDIT_ACTION_READ, SITE_PEOPLE,
                     "an/id");
        site_end(&site);
    }
    const char *all = "mirror followed 9000x3000 bulk; tax read 1; tax read 1; tax read 1; ";
    assert_string_equal(who("people", "an", true), all);
    assert_in_range(search.folded_count, 1, 4);
    assert_who("people", "an/id", false, all);
    assert_int_equal(search.accesses[0].until_ms, SITE_START_MS + 8999000);
    assert_int_equal(search.accesses[0].source_count, SITE_NODES);
    period = (struct period){SITE_START_MS + 3000000, SITE_START_MS + 5999000};
    assert_who("people", "an", true, "mirror followed 3000x1000 bulk; tax read 1; ");
}

/* A backup opens a feed every five minutes for a month, and one of those fetches the record. */
static void routine_calls_are_counted_but_not_kept(void **state)
{
    (void)state;
    site.flags = AUDIT_ENTRY_NO_KEY;
    for (site.call = 1; site.call <= 9000; site.call++) {
        site.writer.now_ms += 300000;
        log_partitions("backup", AUDIT_ACTION_CHANGES, 0, SITE_PARTITIONS - 1);
        if (site.call == 7)
            log_read("backup", 1);
        if (site.call % 500 == 0)
            volume_end();
    }
    find("notes", "x", false);
    assert_in_range(search.access_count, 2, 2000);
    search.access_count = accesses_summarise(search.accesses, search.access_count);
    assert_string_equal(answer(), "backup followed 8999x8999 bulk; backup read 2 bulk; ");
    assert_int_equal(search.accesses[0].time_ms, SITE_START_MS + 303000);
}

/* The index cannot count this many different pages. */
static void a_flood_of_pages_hides_no_access(void **state)
{
    const struct audit_key end = {SITE_PARTITIONS - 1, 0, {UINT64_MAX, UINT8_MAX}, 0, 0};
    (void)state;
    site.call = 1;
    for (uint64_t page = 0; page < 17000; site_end(&site)) {
        site_begin(&site, 0);
        uint16_t spy = site_client(&site, "spy", "test");
        for (int i = 0; i < 1000; i++)
            site_range(&site, spy, AUDIT_ACTION_CHANGES, SITE_NOTES,
                       (struct audit_key){.fingerprint.high = page++}, end);
        site_range(&site, spy, AUDIT_ACTION_EXPORT, SITE_NOTES, (struct audit_key){0}, end);
    }
    log_partitions("other", AUDIT_ACTION_CHANGES, 0, end.partition);
    assert_who("notes", "x", false, "spy scanned 17017x17 bulk; other followed 1 bulk; ");
}

static void damage_to_a_pack_or_to_the_periods_never_hides_an_access_silently(void **state)
{
    static const char *const names[] = {"periods", "0000000001.log", "0000000001.idx"};
    struct path path;
    (void)state;
    log_read("tax", 0);
    volume_end();
    period = (struct period){SITE_START_MS, SITE_START_MS + 1};
    for (size_t i = 0; i < (compact ? KHO_COUNT_OF(names) : 1); i++) {
        int fd = open(archive_path(dir, names[i], &path), O_RDWR);
        uint8_t byte;
        for (off_t at = 0; pread(fd, &byte, 1, at) == 1; at += at < 32 ? 1 : 7) {
            assert_int_equal(pwrite(fd, &(uint8_t){byte ^ 0x48}, 1, at), 1);
            assert_true(strcmp(who("notes", "x", false), "tax read 1; ") == 0 ||
                        (i == 1 && search.damaged_volumes > 0));
            assert_int_equal(pwrite(fd, &byte, 1, at), 1);
        }
        close(fd);
    }
}

static struct {
    ino_t file; /* 0 for none */
    size_t offset;
} bad_page;

void *__real_mmap(void *address, size_t len, int protection, int flags, int fd, off_t offset);
void *__wrap_mmap(void *address, size_t len, int protection, int flags, int fd, off_t offset);

/* Like a bad sector, a page beyond the end of its file raises SIGBUS. */
void *__wrap_mmap(void *address, size_t len, int protection, int flags, int fd, off_t offset)
{
    struct stat info;
    char *data = __real_mmap(address, len, protection, flags, fd, offset);
    if (fd >= 0 && fstat(fd, &info) == 0 && info.st_ino == bad_page.file && bad_page.offset < len)
        __real_mmap(data + bad_page.offset, 1, protection, flags | MAP_FIXED, fd, VOLUME_MAX);
    return data;
}

static void a_bad_sector_never_hides_an_access_silently(void **state)
{
    static const char *const names[] = {"0000000001.log", "0000000001.idx", "0000000002.log"};
    (void)state;
    signals_recover_bus_errors(mapping_guard_recover);

    for (unsigned i = 0; i < 200; i++) {
        log_key(0, i < 100 ? "tax" : "police", AUDIT_ACTION_READ, SITE_NOTES,
                i % 100 == 70 ? "x" : "y");
        if (i == 99)
            volume_end();
    }
    site_commit(&site);

    for (size_t i = 0; i < KHO_COUNT_OF(names); i++) {
        struct path path;
        struct stat info;
        unsigned reports = 0;
        assert_int_equal(stat(archive_path(dir, names[i], &path), &info), 0);

        for (off_t offset = 0; offset < info.st_size; offset += getpagesize()) {
            bad_page.file = info.st_ino;
            bad_page.offset = (size_t)offset;
            const char *found = who("notes", "x", false);

            struct crypto_bytes whole;
            assert_int_equal(file_map(path.text, UINT64_MAX, &whole), 0);
            bad_page.file = 0;
            assert_int_equal(file_load(&whole), -EIO);

            reports += search.damaged_volumes > 0;
            if (search.damaged_volumes == 0)
                assert_string_equal(found, "tax read 1; police read 1; ");
        }

        /* The search can do without an index. */
        assert_int_equal(reports > 0, strstr(names[i], ".log") != NULL);
    }
}

#define TEST(name) cmocka_unit_test_setup_teardown(name, setup, teardown)

int main(void)
{
    const struct CMUnitTest tests[] = {
        TEST(one_call_is_one_access),
        TEST(a_reused_call_id_hides_nothing),
        TEST(a_claimed_rewrite_hides_no_change),
        TEST(calls_in_one_millisecond_keep_their_order),
        TEST(only_what_the_nodes_saw_makes_a_call_bulk_or_maintenance),
        TEST(a_search_covers_the_data_set),
        TEST(a_probe_belongs_to_the_group_of_its_fingerprint),
        TEST(a_decoy_hides_no_download),
        TEST(an_earlier_read_hides_no_download),
        TEST(a_download_by_two_clients_is_one_line),
        TEST(a_lone_chunk_keeps_its_place_within_a_millisecond),
        TEST(a_lesser_deed_in_the_same_call_hides_nothing),
        TEST(a_collection_cannot_pose_as_a_hold),
        TEST(a_claimed_rewrite_is_not_combined_with_a_write),
        TEST(listings_count_if_they_covered_the_key),
        TEST(a_name_stands_for_every_collection_that_had_it),
        TEST(copies_and_renamed_collections_keep_their_own_names),
        TEST(a_map_with_a_full_table_of_names_is_archived),
        TEST(a_copy_that_was_gone_before_the_period_is_not_searched),
        TEST(a_group_search_reports_where_the_group_does_not_exist),
        TEST(the_period_selects_accesses_and_gaps),
        TEST(the_maps_show_when_auditing_was_off),
        TEST(a_wrong_time_hides_no_period_without_auditing),
        TEST(a_node_that_no_archived_map_has_is_a_gap),
        TEST(a_damaged_index_hides_nothing_and_a_missing_volume_is_reported),
        TEST(an_event_is_listed_once_and_can_be_escaped),
        TEST(a_search_opens_only_the_volumes_of_its_period_and_those_with_notes),
        TEST(the_pages_of_a_feed_are_counted_but_not_kept),
        TEST(routine_calls_are_counted_but_not_kept),
        TEST(a_flood_of_pages_hides_no_access),
        TEST(a_bad_sector_never_hides_an_access_silently),
        TEST(damage_to_a_pack_or_to_the_periods_never_hides_an_access_silently),
    };
    int failures = cmocka_run_group_tests_name("uncompressed", tests, NULL, NULL);
    compact = true;
    return failures + cmocka_run_group_tests_name("compressed", tests, NULL, NULL);
}
