/* An erasure is recorded in a ledger that no service can misuse, and reaches the trash with one
 * receipt. A feed that starts later does not publish the erased keys. */
#include <internal/base/family.h>

#include "client/lib/erasure/erasure_call.h"
#include "client/lib/erasure/receipt.h"
#include "client/lib/feed/feed.h"
#include "tests/scenario/cas/cas_story.h"

enum { RECORDS = 1, RECOMPACTION_MS = 3000 };

static struct story *s;
static struct sim_client *service;
static struct fake_crypto service_keys;
static struct kho_receipt *receipt; /* the latest one */

static void act_as(const char *name)
{
    fake_crypto_init(&service_keys, KHO_ROLE_SERVICE, name, 1);
    sim_client_restart_as(service, &service_keys.crypto);
}

static void begin_without_grants(void)
{
    struct cluster_options options;
    cluster_options_init(&options);
    options.clients = 2;
    options.has_separator = true;
    options.level = KHO_SECURITY_ENFORCED;
    s = story_begin(&options, 1);
    service = &s->cluster->clients[1];
    story_put(s, "42/name", "An");
    story_put(s, "421/name", "Binh");
    story_flush(s);
}

static void begin(void)
{
    begin_without_grants();
    story_grant(s, "officer", RECORDS, KHO_RIGHT_ERASE);
    act_as("officer");
}

static void end(void)
{
    story_end(s);
    free(receipt);
    receipt = NULL;
}

/* Waits for a call, keeps its receipt, and returns its status or that of its first record. */
static int await(struct call_result *result, struct sim_client *client, int submitted)
{
    assert_int_equal(submitted, 0);
    assert_true(call_result_wait(result, client, 120 * SIM_S));
    int status = result->status == 0 && result->results != NULL && result->count > 0
                     ? result->results[0].status
                     : result->status;
    if (result->receipt != NULL) {
        free(receipt);
        receipt = result->receipt;
        result->receipt = NULL;
    }
    call_result_fini(result);
    *result = (struct call_result){0};
    return status;
}

static int erase(struct sim_client *client, const char *key, unsigned flags)
{
    const struct kho_item item = {.key = key, .key_len = strlen(key)};
    const struct kho_erasure erasure = {"records", &item, 1, .flags = flags};
    struct call_result result = {0};
    return await(&result, client, submit_erase(&result, client, &erasure, 60000));
}

static int advance(struct sim_client *client, unsigned flags)
{
    struct call_result result = {0};
    return await(&result, client, submit_receipt_advance(&result, client, receipt, flags, 30000));
}

static enum kho_receipt_state state_after_recompaction(void)
{
    assert_int_equal(advance(s->client, KHO_ERASE_NOW), 0);
    story_run_ms(s, RECOMPACTION_MS);
    assert_int_equal(advance(service, 0), 0);
    return receipt->state;
}

static int call_on(struct sim_client *client, enum client_verb verb, const char *collection,
                   struct kho_item item)
{
    struct call_result result = {0};
    return await(&result, client, submit_records(&result, client, verb, collection, &item, 1, 0));
}

static int stat_in(const char *collection, const char *key)
{
    return call_on(s->client, CLIENT_STAT, collection,
                   (struct kho_item){.key = key, .key_len = strlen(key)});
}

/* Returns the name of the only ledger in the admin's map, or "" if there is none. */
static const char *ledger_name(void)
{
    static struct map_collection ledger;
    const struct map *map = client_map(s->client->client);
    ledger.name[0] = '\0';
    for (uint32_t i = 0; i < map->collection_count; i++) {
        struct map_collection collection;
        map_collection(map, i, &collection);
        assert_true(collection.kind != KHO_COLLECTION_LEDGER || ledger.name[0] == '\0');
        if (collection.kind == KHO_COLLECTION_LEDGER)
            ledger = collection;
    }
    return ledger.name;
}

/* Returns an item for an entry. It is valid until the next call. */
static struct kho_item entry_item(uint16_t separator, const char *key, struct kho_version version)
{
    static uint8_t bytes[LEDGER_ENTRY_SIZE];
    struct ledger_entry entry = ledger_entry_of(separator, key, strlen(key),
                                                (struct version){version.counter, version.writer});
    ledger_entry_encode(&entry, bytes);
    return (struct kho_item){.key = bytes, .key_len = sizeof bytes};
}

static struct kho_item entry_in(uint64_t ms)
{
    uint64_t counter = version_counter_at(node_now(&s->nodes[0]).wall_ms + ms);
    return entry_item(KHO_NO_SEPARATOR, "421/name", (struct kho_version){counter, 0});
}

static int list_ledger(struct sim_client *client)
{
    struct call_result result = {0};
    return await(&result, client, submit_list(&result, client, ledger_name(), NULL, 100, 0, 0));
}

/* Checks that the ledger has one entry for "42/name", with the erasure's first tombstone. */
static void expect_entry_of_name(void)
{
    const struct ledger_entry own =
        ledger_entry_of(KHO_NO_SEPARATOR, "42/name", 7, (struct version){0});
    struct call_result result = {0};
    unsigned found = 0;
    assert_int_equal(submit_list(&result, s->client, ledger_name(), NULL, 100, 0, 0), 0);
    assert_true(call_result_wait(&result, s->client, 120 * SIM_S));
    for (size_t i = 0; i < result.count; i++) {
        struct ledger_entry entry = {0};
        assert_true(ledger_entry_decode(result.results[i].key, result.results[i].key_len, &entry));
        found += memcmp(entry.subject, own.subject, sizeof own.subject) == 0 &&
                 entry.version.counter >= version_counter_at(receipt->time_ms) &&
                 entry.version.counter < receipt->keys[0].version.counter;
    }
    assert_int_equal(found, 1);
    call_result_fini(&result);
}

static void drop(void)
{
    struct call_result result = {0};
    assert_int_equal(
        await(&result, s->client, submit_collection_drop(&result, s->client, "records", 0)), 0);
}

/* Drops "records", and creates it again with this separator and the officer's grant. */
static void replace(int separator)
{
    const struct kho_collection_info settings = {.name = "records", .separator = separator};
    struct call_result result = {0};
    struct map_collection created;
    drop();
    assert_int_equal(
        await(&result, s->client, submit_collection_create_with(&result, s->client, &settings, 0)),
        0);
    const struct map *map = client_map(s->client->client);
    map_collection(map, (uint32_t)map_collection_by_name(map, "records"), &created);
    story_grant(s, "officer", created.id, KHO_RIGHT_ERASE);
}

/* --- The ledger ------------------------------------------------------------------------------- */

static void a_receipt_has_the_entries_of_its_groups_and_keys(void **state)
{
    (void)state;
    begin();
    assert_int_equal(erase(service, "42", KHO_ERASE_GROUPS), 0);
    const struct kho_version time = {version_counter_at(receipt->time_ms), 0};
    assert_int_equal(call_on(s->client, CLIENT_GET, ledger_name(), entry_item('/', "42", time)), 0);
    expect_entry_of_name();
    end();
}

static void the_first_erasure_of_an_admin_creates_the_ledger(void **state)
{
    (void)state;
    begin_without_grants();
    story_grant(s, "tax", RECORDS, KHO_RIGHT_WRITE | KHO_RIGHT_LIST);
    assert_string_equal(ledger_name(), "");
    assert_int_equal(erase(s->client, "42/name", 0), 0);
    expect_entry_of_name();
    end();
}

static void adding_needs_erase_and_reading_needs_list(void **state)
{
    (void)state;
    begin();
    story_grant(s, "tax", RECORDS, KHO_RIGHT_WRITE);
    story_grant(s, "backup", RECORDS, KHO_RIGHT_LIST);
    assert_int_equal(call_on(service, CLIENT_PUT, ledger_name(), entry_in(0)), 0);
    assert_int_equal(list_ledger(service), KHO_EDENIED);
    act_as("tax");
    assert_int_equal(call_on(service, CLIENT_PUT, ledger_name(), entry_in(0)), KHO_EDENIED);
    assert_int_equal(list_ledger(service), KHO_EDENIED);
    act_as("backup");
    assert_int_equal(call_on(service, CLIENT_PUT, ledger_name(), entry_in(0)), KHO_EDENIED);
    assert_int_equal(list_ledger(service), 0);
    drop();
    assert_int_equal(list_ledger(service), 0);
    end();
}

static void nobody_removes_or_weakens_an_entry(void **state)
{
    (void)state;
    begin();
    struct sim_client *clients[] = {service, s->client};
    const struct kho_item entry = entry_in(0);
    assert_int_equal(call_on(service, CLIENT_PUT, ledger_name(), entry), 0);
    for (size_t i = 0; i < KHO_COUNT_OF(clients); i++) {
        struct kho_item with_value = entry, expiring = entry, other = entry;
        with_value.value = "x";
        with_value.value_len = 1;
        expiring.expires_s = 1;
        expiring.condition = KHO_IF_NEWER;
        expiring.version.counter = counter_in(s, 1);
        other.key_len--;
        assert_int_equal(call_on(clients[i], CLIENT_DEL, ledger_name(), entry), KHO_EDENIED);
        assert_int_equal(call_on(clients[i], CLIENT_PUT, ledger_name(), with_value), KHO_EDENIED);
        assert_int_equal(call_on(clients[i], CLIENT_PUT, ledger_name(), expiring), KHO_EDENIED);
        assert_int_equal(call_on(clients[i], CLIENT_PUT, ledger_name(), other), KHO_EDENIED);
    }
    assert_int_equal(call_on(s->client, CLIENT_GET, ledger_name(), entry), 0);
    end();
}

static void an_entry_from_the_future_is_refused(void **state)
{
    (void)state;
    begin();
    assert_int_equal(call_on(service, CLIENT_PUT, ledger_name(), entry_in(60000)), KHO_ETOOFAR);
    assert_int_equal(call_on(s->client, CLIENT_PUT, ledger_name(), entry_in(60000)), KHO_ETOOFAR);
    end();
}

/* One replica has stored the entry before the clocks are set back. */
static void a_repair_settles_an_entry_that_now_lies_in_the_future(void **state)
{
    struct call_result call = {0};
    struct kho_repair_result repaired;
    (void)state;
    begin();
    const struct kho_item entry = entry_in(44000);
    assert_int_equal(submit_records(&call, service, CLIENT_PUT, ledger_name(), &entry, 1, 1000), 0);
    run_to_state(s, &service->client->calls, KEY_OP_PROPOSING);
    reach(s, 1, N0);
    for (unsigned node = 1; node < 3; node++) {
        node_kill(&s->nodes[node]);
        story_start(s, node);
    }
    expect_result(result_of(s, 1, &call), KHO_EINDOUBT, KHO_IN_DOUBT);

    for (unsigned node = 0; node < 3; node++)
        s->nodes[node].skew_ms = -600000;
    vnet_heal(s->cluster->net);
    story_run_ms(s, 1000);
    assert_int_equal(story_repair(s, &repaired), 0);
    end();
}

/* One replica stores an entry, the others refuse it after a restart, and the next ballot gets no
 * quorum. */
static void an_entry_stays_in_doubt_until_it_is_put_again(void **state)
{
    struct call_result call = {0};
    (void)state;
    begin();
    struct kho_item entry = entry_in(0);
    assert_int_equal(submit_records(&call, service, CLIENT_PUT, ledger_name(), &entry, 1, 9000), 0);
    const struct key_op *key_op = run_to_state(s, &service->client->calls, KEY_OP_PROPOSING);
    reach(s, 1, N0);
    for (unsigned node = 1; node < 3; node++) {
        node_kill(&s->nodes[node]);
        story_start(s, node);
    }
    reach(s, 1, ALL_NODES);
    while (key_op->state != KEY_OP_PREPARING)
        assert_true(sim_step(&s->sim) && !call.done);
    reach(s, 1, 0);
    struct kho_result result = result_of(s, 1, &call);
    expect_result(result, KHO_EINDOUBT, KHO_IN_DOUBT);
    vnet_heal(s->cluster->net);
    story_run_ms(s, 5000);
    entry.token = &result.token;
    assert_int_equal(call_on(service, CLIENT_PUT, ledger_name(), entry), 0);
    end();
}

/* Each separator in a ledger makes a restore hash every record once more. */
static void a_service_cannot_invent_a_separator(void **state)
{
    const struct kho_version old = {1, 0};
    (void)state;
    begin();
    assert_int_equal(call_on(service, CLIENT_PUT, ledger_name(), entry_item('/', "4", old)), 0);
    assert_int_equal(call_on(service, CLIENT_PUT, ledger_name(), entry_item(':', "4", old)),
                     KHO_EDENIED);
    assert_int_equal(call_on(s->client, CLIENT_PUT, ledger_name(), entry_item(':', "4", old)), 0);
    end();
}

static void an_erasure_works_when_the_disks_are_at_their_reserve(void **state)
{
    (void)state;
    begin();
    story_run_ms(s, 3000);
    for (unsigned i = 0; i < 3; i++) {
        struct file_found files[64];
        uint64_t bytes = s->cluster->options.reserve_bytes * 3 / 4;
        for (size_t k = vdisk_list(s->nodes[i].disk, files, KHO_COUNT_OF(files)); k-- > 0;)
            bytes += kho_round_up(files[k].size, 4096);
        vdisk_faults(s->nodes[i].disk)->space_max = bytes;
    }
    story_run_ms(s, 30000);
    assert_int_equal(story_write(s, s->client, CLIENT_PUT, "b", "1", NULL, 6000).status,
                     KHO_ENOSPACE);
    assert_int_equal(erase(service, "42", KHO_ERASE_GROUPS), 0);
    expect_entry_of_name();
    end();
}

/* Whoever has stolen the keys of two nodes can sign a receipt for any group. */
static void a_receipt_without_its_entry_deletes_nothing(void **state)
{
    struct receipt *real, *forged;
    (void)state;
    begin();
    assert_int_equal(erase(service, "42", KHO_ERASE_GROUPS), 0);
    assert_int_equal(receipt_decode(NULL, receipt->bytes, receipt->len, &real), 0);
    real->claim.groups = &(struct kho_receipt_key){.key = "421", .key_len = 3};
    assert_int_equal(receipt_create(NULL, &real->claim, &real->map, &forged), 0);
    for (uint32_t i = 0; i < 2; i++) {
        struct fake_crypto stolen;
        struct map_node node;
        map_node(&forged->map, i, &node);
        fake_crypto_init(&stolen, KHO_ROLE_NODE, node.name, 0);
        assert_int_equal(receipt_bind(&stolen.crypto, forged), 0);
        struct erasure_statement statement = {.kind = ERASURE_BOUNDARY,
                                              .cluster = forged->map.cluster,
                                              .epoch = forged->map.epoch,
                                              .incarnation = node.incarnation};
        memcpy(statement.subject, forged->boundary_subject, sizeof statement.subject);
        assert_int_equal(
            erasure_statement_sign(&stolen.crypto, &statement, receipt_slots(forged, i)->boundary),
            0);
    }
    free(real);
    free(receipt);
    receipt = &forged->view;
    assert_int_equal(advance(s->client, 0), KHO_ERECEIPT);
    story_expect(s, "421/name", "Binh");
    end();
}

/* A writer shares the slow clock of one node, and another is away. The erased group is empty, so no
 * tombstone or promise holds the new version up (R15.8). */
static void a_slow_clock_dates_no_later_write_before_the_erasure(void **state)
{
    (void)state;
    for (int64_t slow_ms = 5000; slow_ms < 1000000; slow_ms *= 100) {
        begin();
        story_grant(s, "tax", RECORDS, KHO_RIGHT_WRITE);
        story_run_ms(s, 600000);
        assert_int_equal(erase(service, "7", KHO_ERASE_GROUPS | KHO_ERASE_ACCEPT_ABSENT), 0);
        node_kill(&s->nodes[1]);
        service->skew_ms = s->nodes[2].skew_ms = -slow_ms;
        act_as("tax");
        struct outcome put = story_write(s, service, CLIENT_PUT, "7/name", "Chi", NULL, 5000);
        assert_int_equal(put.status, 0);
        assert_true(put.version.counter > version_counter_at(receipt->time_ms));
        end();
    }
}

/* A restore copies a record of the group after the erasure, and is then killed. */
static void a_receipt_of_a_group_waits_for_a_restore(void **state)
{
    struct call_result result = {0};
    struct map_collection records;
    (void)state;
    begin();
    story_grant(s, "tax", RECORDS, KHO_RIGHT_READ); /* the epoch catches up with the preset ids */
    assert_true(map_find_collection(client_map(s->client->client), RECORDS, &records));
    const struct kho_collection_info copy = {.name = "copy",
                                             .separator = '/',
                                             .state = KHO_COLLECTION_FILLING,
                                             .dataset = records.dataset};
    const struct kho_item old = {
        .key = "42/old", .key_len = 6, .condition = KHO_IF_NEWER, .version = {1, 0}};
    assert_int_equal(
        await(&result, s->client, submit_collection_create_with(&result, s->client, &copy, 0)), 0);
    assert_int_equal(erase(service, "42", KHO_ERASE_GROUPS), 0);
    assert_int_equal(state_after_recompaction(), KHO_RECEIPT_OPEN);
    assert_int_equal(receipt->nodes[0].cause, -EBUSY);
    assert_int_equal(call_on(s->client, CLIENT_PUT, "copy", old), 0);
    assert_int_equal(state_after_recompaction(), KHO_RECEIPT_OPEN);
    assert_int_equal(stat_in("copy", "42/old"), KHO_ENOTFOUND);
    assert_int_equal(
        await(&result, s->client, submit_collection_drop(&result, s->client, "copy", 0)), 0);
    assert_int_equal(state_after_recompaction(), KHO_RECEIPT_COMPLETE);
    end();
}

/* Writes "42/late" with a version that is 9 s ahead of the clocks, and returns its counter. */
static uint64_t put_ahead(const char *collection)
{
    uint64_t counter = version_counter_at(node_now(&s->nodes[0]).wall_ms + 9000);
    const struct kho_item item = {
        .key = "42/late", .key_len = 7, .condition = KHO_IF_NEWER, .version = {counter, 0}};
    assert_int_equal(call_on(s->client, CLIENT_PUT, collection, item), 0);
    return counter;
}

/* Returns the counter below which the ledger suppresses a key of the group "42". */
static uint64_t suppressed_below(const char *name)
{
    const struct ledger_entry key =
        ledger_entry_of(KHO_NO_SEPARATOR, name, strlen(name), (struct version){0});
    struct call_result result = {0};
    uint64_t counter = 0;
    assert_int_equal(submit_list(&result, s->client, ledger_name(), NULL, 100, 0, 0), 0);
    assert_true(call_result_wait(&result, s->client, 120 * SIM_S));
    for (size_t i = 0; i < result.count; i++) {
        struct ledger_entry entry = {0};
        assert_true(ledger_entry_decode(result.results[i].key, result.results[i].key_len, &entry));
        if (entry.separator == '/' || memcmp(entry.subject, key.subject, sizeof key.subject) == 0)
            counter = kho_max(counter, entry.version.counter);
    }
    call_result_fini(&result);
    return counter;
}

static void create_copy(void)
{
    struct call_result result = {0};
    struct map_collection records;
    story_grant(s, "tax", RECORDS, KHO_RIGHT_READ); /* the epoch catches up with the preset ids */
    assert_true(map_find_collection(client_map(s->client->client), RECORDS, &records));
    const struct kho_collection_info copy = {
        .name = "copy", .separator = '/', .dataset = family_copy_id(records.dataset, 2)};
    assert_int_equal(
        await(&result, s->client, submit_collection_create_with(&result, s->client, &copy, 0)), 0);
    story_run_ms(s, 100);
}

static void begin_with_copy(void)
{
    begin();
    create_copy();
}

/* Checks that an erased key is gone from both collections, and that new puts are above its entry.
 */
static void expect_later_puts_survive(const char *key)
{
    static const char *const names[] = {"records", "copy"};
    const struct kho_item item = {.key = key, .key_len = strlen(key)};
    uint64_t suppressed = suppressed_below(key);
    for (size_t i = 0; i < KHO_COUNT_OF(names); i++) {
        struct call_result result = {0};
        assert_int_equal(stat_in(names[i], key), KHO_ENOTFOUND);
        assert_int_equal(submit_records(&result, s->client, CLIENT_PUT, names[i], &item, 1, 0), 0);
        assert_true(call_result_wait(&result, s->client, 120 * SIM_S));
        assert_int_equal(result.results[0].status, 0);
        assert_true(result.results[0].version.counter > suppressed);
        call_result_fini(&result);
    }
}

static void erase_after_lead_in(const char *collection, unsigned flags)
{
    begin_with_copy();
    uint64_t written = put_ahead(collection);
    assert_int_equal(erase(service, "42/late", flags), 0);
    assert_true(suppressed_below("42/late") > written);
    expect_later_puts_survive("42/late");
    assert_int_equal(state_after_recompaction(), KHO_RECEIPT_COMPLETE);
    end();
}

/* The ledger suppresses a write that had a lead, but no put that follows the erasure. That holds in
 * both the original and its copy, whichever of them had the write. */
static void entries_separate_a_lead_in_the_original_from_later_puts(void **state)
{
    (void)state;
    erase_after_lead_in("records", 0);
    erase_after_lead_in("records", KHO_ERASE_GROUPS);
}

static void entries_separate_a_lead_in_a_copy_from_later_puts(void **state)
{
    (void)state;
    erase_after_lead_in("copy", 0);
    erase_after_lead_in("copy", KHO_ERASE_GROUPS);
}

static void erase_with_new_map_before_renewal(unsigned flags, bool copy_is_late)
{
    const struct kho_item item = {.key = "42/late", .key_len = 7};
    const struct kho_erasure erasure = {"records", &item, 1,
                                        .flags = flags | KHO_ERASE_ACCEPT_ABSENT};
    struct call_result result = {0};
    uint64_t written = 0;
    begin();
    if (!copy_is_late) {
        create_copy();
        written = put_ahead("copy");
    }

    assert_int_equal(submit_erase(&result, service, &erasure, 60000), 0);
    const struct erasure_call *call =
        KHO_CONTAINER_OF(service->client->calls.next, struct erasure_call, base.call.link);
    while (call->step != ERASE_RECORD)
        assert_true(sim_step(&s->sim) && !result.done);

    /* The entries are held back until the map has changed, so the attempt ends after them. */
    reach(s, service->index, 0);
    if (copy_is_late) {
        create_copy();
        written = put_ahead("copy");
    }
    story_grant(s, "audit", RECORDS, KHO_RIGHT_READ);
    reach(s, service->index, ALL_NODES);
    assert_int_equal(await(&result, service, 0), 0);

    assert_true(suppressed_below("42/late") > written);
    expect_later_puts_survive("42/late");
    assert_int_equal(state_after_recompaction(), KHO_RECEIPT_COMPLETE);
    end();
}

/* The ledger suppresses a copy's write with a lead even if a new map ends the first attempt before
 * its second deletes. */
static void an_entry_covers_a_lead_although_the_renewal_is_cut_short(void **state)
{
    (void)state;
    erase_with_new_map_before_renewal(0, false);
    erase_with_new_map_before_renewal(KHO_ERASE_GROUPS, false);
}

/* It also does if the copy joins the data set only after the first attempt's deletes. */
static void an_entry_covers_a_lead_in_a_copy_that_joins_meanwhile(void **state)
{
    (void)state;
    erase_with_new_map_before_renewal(0, true);
    erase_with_new_map_before_renewal(KHO_ERASE_GROUPS, true);
}

/* One key's lead does not raise the entry of another key that has no tombstone in the copy. */
static void a_lead_does_not_suppress_later_puts_of_other_keys(void **state)
{
    (void)state;
    begin_with_copy();
    put_ahead("copy");
    assert_int_equal(erase(service, "42/late", KHO_ERASE_GROUPS), 0);
    expect_later_puts_survive("42/name");
    end();
}

/* Returns the node's response to an online check of receipts. */
static int online_check(unsigned node)
{
    struct raw raw;
    struct wire_header header = {0};
    const uint8_t *body;
    assert_int_equal(raw_open(&raw, &s->nodes[node], NULL, 0), 0);
    raw_send(&raw, WIRE_FLUSH, 0, 1, raw.hello.epoch, raw.hello.map_hash, "", 0);
    assert_true(raw_receive(&raw, &header, &body) >= 0);
    raw_close(&raw);
    return header.status;
}

/* This is the call with which an accepted loss repeats an erasure (R16.6). */
static void receipts_fail_until_a_revived_value_has_left_the_files(void **state)
{
    struct call_result result = {0};
    (void)state;
    begin();
    const struct kho_item item = {.key = "42/name",
                                  .key_len = 7,
                                  .condition = KHO_IF_NEWER,
                                  .version = {counter_in(s, 1), 0}};
    const struct kho_erasure erasure = {"records", &item, 1, .flags = KHO_ERASE_NOW};
    assert_int_equal(erase(s->client, "421/name", KHO_ERASE_NOW), 0);
    assert_int_equal(online_check(1), 0);
    assert_int_equal(await(&result, s->client, submit_erase(&result, s->client, &erasure, 0)), 0);
    assert_int_equal(online_check(1), KHO_ENOTDELETED);
    story_run_ms(s, RECOMPACTION_MS);
    assert_int_equal(online_check(1), 0);
    end();
}

/* --- The trash -------------------------------------------------------------------------------- */

static void one_receipt_covers_the_trash(void **state)
{
    (void)state;
    begin();
    story_put(s, "42/old", "only in the trash");
    replace('/');
    story_put(s, "42/name", "An");
    story_flush(s);
    assert_int_equal(erase(service, "42", KHO_ERASE_GROUPS), 0);
    assert_int_equal(receipt->key_count, 1);
    assert_int_equal(receipt->copy_count, 1);
    assert_int_equal(receipt->copy_key_count, 2);
    assert_int_equal(stat_in("kho.trash.1", "42/old"), KHO_ENOTFOUND);
    assert_int_equal(stat_in("kho.trash.1", "42/name"), KHO_ENOTFOUND);
    assert_int_equal(stat_in("kho.trash.1", "421/name"), 0);
    assert_int_equal(state_after_recompaction(), KHO_RECEIPT_COMPLETE);
    end();
}

static void a_replica_that_lacks_a_delete_in_the_trash_keeps_the_receipt_open(void **state)
{
    (void)state;
    begin();
    replace('/');
    node_kill(&s->nodes[2]);
    assert_int_equal(erase(service, "42", KHO_ERASE_GROUPS), 0);
    assert_int_equal(receipt->key_count, 0);
    act_as("officer"); /* it forgets its retained deletes */
    story_start(s, 2);
    story_run_ms(s, 5000);
    assert_int_equal(state_after_recompaction(), KHO_RECEIPT_OPEN);
    assert_int_equal(receipt->nodes[2].wait, KHO_WAIT_DELETION);
    assert_int_equal(story_repair(s, NULL), 0);
    assert_int_equal(state_after_recompaction(), KHO_RECEIPT_COMPLETE);
    end();
}

static void a_name_that_is_only_in_the_trash_can_be_erased(void **state)
{
    (void)state;
    begin();
    drop();
    assert_int_equal(erase(service, "42/name", 0), 0);
    assert_string_equal(receipt->current_name, "records");
    assert_int_equal(stat_in("kho.trash.1", "42/name"), KHO_ENOTFOUND);
    assert_int_equal(state_after_recompaction(), KHO_RECEIPT_COMPLETE);
    end();
}

static void a_copy_with_another_separator_allows_only_keys(void **state)
{
    (void)state;
    begin();
    replace(':');
    assert_int_equal(erase(service, "42", KHO_ERASE_GROUPS), -EXDEV);
    assert_int_equal(erase(service, "42/name", 0), 0);
    assert_int_equal(stat_in("kho.trash.1", "42/name"), KHO_ENOTFOUND);
    assert_int_equal(state_after_recompaction(), KHO_RECEIPT_COMPLETE);
    end();
}

static void exact_groups_are_checked_under_a_former_name(void **state)
{
    (void)state;
    begin();
    drop();
    assert_int_equal(erase(service, "/", KHO_ERASE_GROUPS | KHO_ERASE_EXACT), -EINVAL);
    assert_int_equal(erase(service, "42/photo", KHO_ERASE_GROUPS | KHO_ERASE_EXACT), -EINVAL);
    assert_int_equal(stat_in("kho.trash.1", "42/name"), 0);
    assert_int_equal(erase(service, "42/", KHO_ERASE_GROUPS | KHO_ERASE_EXACT), 0);
    assert_int_equal(stat_in("kho.trash.1", "42/name"), KHO_ENOTFOUND);
    end();
}

/* --- The feed --------------------------------------------------------------------------------- */

/* Reads up to the end of a round, or `pages` pages, with a new feed. Moves the cursor, and returns
 * the number of deletions. *live receives the number of other results. */
static size_t feed_read(struct kho_feed_cursor *cursor, unsigned pages, size_t *live)
{
    struct kho_feed *feed;
    size_t deletions = 0;
    *live = 0;
    assert_int_equal(
        client_feed_open(s->client->client, "records", cursor, (struct kho_feed_options){0}, &feed),
        0);
    for (bool done = false; !done && pages > 0; pages--) {
        struct call_result result = {0};
        assert_int_equal(submit_feed(&result, s->client, feed, 0), 0);
        assert_true(call_result_wait(&result, s->client, 120 * SIM_S));
        assert_int_equal(result.status, 0);
        for (size_t i = 0; i < result.count; i++)
            ++*(result.results[i].deleted ? &deletions : live);
        *cursor = result.feed_cursor;
        done = result.list_done;
        call_result_fini(&result);
    }
    client_feed_close(s->client->client, feed, node_now(&s->nodes[0]));
    return deletions;
}

static void only_a_cursor_from_before_an_erasure_gets_its_deletion(void **state)
{
    struct kho_feed_cursor earlier = {{0}}, later = {{0}};
    size_t live;
    (void)state;
    begin();
    assert_int_equal(feed_read(&earlier, 100, &live), 0);
    assert_int_equal(erase(service, "42/name", 0), 0);
    assert_int_equal(feed_read(&later, 100, &live), 0);
    assert_int_equal(live, 1);
    assert_int_equal(feed_read(&later, 100, &live), 0);
    assert_int_equal(feed_read(&earlier, 100, &live), 1);
    end();
}

/* The consumer may have applied pages beyond the cursor that it resumes from. */
static void a_resumed_first_round_omits_only_the_earlier_deletions(void **state)
{
    enum { COUNT = 6000, DELETED = 40 };
    struct kho_feed_cursor cursor = {{0}};
    char key[16];
    size_t live;
    (void)state;
    begin();
    story_fill(s, "k", COUNT);
    for (int i = 0; i < 2 * DELETED; i++) {
        if (i == DELETED) {
            assert_int_equal(feed_read(&cursor, 2, &live), 0); /* the first page is empty */
            assert_in_range(live, 1, COUNT - 1000);
        }
        snprintf(key, sizeof key, "k%d", i);
        assert_int_equal(story_write(s, s->client, CLIENT_DEL, key, NULL, NULL, 0).status, 0);
    }
    story_run_ms(s, 1000);
    assert_int_equal(feed_read(&(struct kho_feed_cursor){{0}}, 100, &live), 0);
    assert_int_equal(feed_read(&cursor, 100, &live), DELETED);
    end();
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_receipt_has_the_entries_of_its_groups_and_keys),
        cmocka_unit_test(the_first_erasure_of_an_admin_creates_the_ledger),
        cmocka_unit_test(adding_needs_erase_and_reading_needs_list),
        cmocka_unit_test(nobody_removes_or_weakens_an_entry),
        cmocka_unit_test(an_entry_from_the_future_is_refused),
        cmocka_unit_test(a_repair_settles_an_entry_that_now_lies_in_the_future),
        cmocka_unit_test(an_entry_stays_in_doubt_until_it_is_put_again),
        cmocka_unit_test(a_service_cannot_invent_a_separator),
        cmocka_unit_test(an_erasure_works_when_the_disks_are_at_their_reserve),
        cmocka_unit_test(a_receipt_without_its_entry_deletes_nothing),
        cmocka_unit_test(a_slow_clock_dates_no_later_write_before_the_erasure),
        cmocka_unit_test(a_receipt_of_a_group_waits_for_a_restore),
        cmocka_unit_test(entries_separate_a_lead_in_the_original_from_later_puts),
        cmocka_unit_test(entries_separate_a_lead_in_a_copy_from_later_puts),
        cmocka_unit_test(an_entry_covers_a_lead_although_the_renewal_is_cut_short),
        cmocka_unit_test(an_entry_covers_a_lead_in_a_copy_that_joins_meanwhile),
        cmocka_unit_test(a_lead_does_not_suppress_later_puts_of_other_keys),
        cmocka_unit_test(receipts_fail_until_a_revived_value_has_left_the_files),
        cmocka_unit_test(one_receipt_covers_the_trash),
        cmocka_unit_test(a_replica_that_lacks_a_delete_in_the_trash_keeps_the_receipt_open),
        cmocka_unit_test(a_name_that_is_only_in_the_trash_can_be_erased),
        cmocka_unit_test(a_copy_with_another_separator_allows_only_keys),
        cmocka_unit_test(exact_groups_are_checked_under_a_former_name),
        cmocka_unit_test(only_a_cursor_from_before_an_erasure_gets_its_deletion),
        cmocka_unit_test(a_resumed_first_round_omits_only_the_earlier_deletions),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
