/* A client erases keys and groups, and advances their receipt until it is complete, although nodes
 * are away and the map changes. It never deletes what was written after the erasure. */
#include "client/lib/erasure/erase.h"
#include "client/lib/erasure/erasure_call.h"
#include "client/lib/erasure/receipt.h"
#include "client/lib/erasure/verify.h"
#include "tests/scenario/cas/cas_story.h"

enum { RECORDS = 1, RECOMPACTION_MS = 3000 };

static struct story *s;
static struct sim_client *officer; /* a service with only the right `erase` */
static struct fake_crypto officer_keys, other_keys;
static struct kho_receipt *receipt; /* the latest one */

static void begin_with(struct cluster_options options)
{
    options.clients = 2;
    options.has_separator = true;
    options.level = KHO_SECURITY_ENFORCED;
    s = story_begin(&options, 1);
    story_grant(s, "officer", RECORDS, KHO_RIGHT_ERASE);
    fake_crypto_init(&officer_keys, KHO_ROLE_SERVICE, "officer", 1);
    officer = &s->cluster->clients[1];
    sim_client_restart_as(officer, &officer_keys.crypto);
    story_put(s, "42/name", "An");
    story_put(s, "42/address", "Hue");
    story_put(s, "421/name", "Binh");
    story_flush(s);
}

static void begin(uint32_t nodes)
{
    struct cluster_options options;
    cluster_options_init(&options);
    options.nodes = nodes;
    options.shards = 2;
    begin_with(options);
}

static void end(void)
{
    story_expect(s, "421/name", "Binh");
    story_end(s);
    free(receipt);
    receipt = NULL;
}

/* Waits for a call, keeps its receipt, and returns its status. */
static int await(struct call_result *result, struct sim_client *client, int submitted)
{
    assert_int_equal(submitted, 0);
    assert_true(call_result_wait(result, client, 120 * SIM_S));
    int status = result->status;
    if (result->receipt != NULL) {
        free(receipt);
        receipt = result->receipt;
        result->receipt = NULL;
    }
    call_result_fini(result);
    return status;
}

static int erase_with(struct sim_client *client, struct kho_erasure erasure)
{
    struct call_result result = {0};
    return await(&result, client, submit_erase(&result, client, &erasure, 30000));
}

static int erase(struct sim_client *client, const char *key, unsigned flags)
{
    const struct kho_item item = {.key = key, .key_len = strlen(key)};
    return erase_with(client, (struct kho_erasure){"records", &item, 1, .flags = flags});
}

static int advance(struct sim_client *client, unsigned flags)
{
    struct call_result result = {0};
    return await(&result, client, submit_receipt_advance(&result, client, receipt, flags, 30000));
}

/* The admin starts the recompactions, and the officer collects the last statements. */
static void complete(void)
{
    assert_int_equal(advance(s->client, KHO_ERASE_NOW), 0);
    story_run_ms(s, RECOMPACTION_MS);
    assert_int_equal(advance(officer, 0), 0);
    for (size_t i = 0; i < receipt->node_count; i++)
        assert_int_equal(receipt->nodes[i].wait, KHO_WAIT_NOTHING);
    assert_int_equal(receipt->state, KHO_RECEIPT_COMPLETE);
}

static const struct kho_receipt_key *entry(const char *key)
{
    return key_list_find(receipt->keys, receipt->key_count,
                         (struct kho_receipt_key){.key = key, .key_len = strlen(key)});
}

static void bring_back(unsigned node)
{
    story_start(s, node);
    story_run_ms(s, 5000);
}

/* The officer gets no content hashes, which must not make an empty value look damaged. */
static void a_service_erases_an_empty_value(void **state)
{
    (void)state;
    begin(3);
    story_put(s, "42/flag", "");
    story_flush(s);
    assert_int_equal(story_read(s, officer, CLIENT_STAT, "42/flag", 0).status, 0);
    assert_int_equal(erase(officer, "42/flag", 0), 0);
    story_expect(s, "42/flag", NULL);
    end();
}

static void a_service_erases_a_group_with_a_node_away(void **state)
{
    (void)state;
    begin(3);
    story_put(s, "42/old", "x");
    story_flush(s);
    node_kill(&s->nodes[2]);
    assert_int_equal(story_write(s, s->client, CLIENT_DEL, "42/old", NULL, NULL, 0).status, 0);
    sim_client_restart_as(s->client, &s->cluster->admin.crypto);
    assert_int_equal(erase(officer, "42/anything", KHO_ERASE_GROUPS), 0);
    assert_true(receipt->key_count == 3 && entry("42/old") != NULL);
    assert_int_equal(receipt->nodes[2].wait, KHO_WAIT_UNREACHABLE);
    story_expect(s, "42/name", NULL);

    sim_client_restart_as(officer, &officer_keys.crypto); /* it forgets its retained deletes */
    story_put(s, "42/name", "An again");
    bring_back(2);
    assert_int_equal(advance(s->client, KHO_ERASE_NOW), 0);
    story_run_ms(s, RECOMPACTION_MS);
    assert_int_equal(advance(officer, 0), 0);
    assert_int_equal(receipt->state, KHO_RECEIPT_OPEN);
    assert_int_equal(receipt->nodes[0].wait, KHO_WAIT_NOTHING);
    assert_int_equal(receipt->nodes[2].wait, KHO_WAIT_DELETION);

    assert_int_equal(story_repair(s, NULL), 0);
    complete();
    story_expect(s, "42/name", "An again");
    story_expect(s, "42/address", NULL);
    end();
}

static void a_complete_receipt_needs_no_node(void **state)
{
    (void)state;
    begin(3);
    assert_int_equal(erase(s->client, "42/name", KHO_ERASE_NOW), 0);
    story_run_ms(s, RECOMPACTION_MS);
    story_grant(s, "tax", RECORDS, KHO_RIGHT_READ); /* the boundaries outlive their epoch */
    fake_crypto_init(&other_keys, KHO_ROLE_AUDITOR, "court", 1);
    sim_client_restart_as(officer, &other_keys.crypto);
    assert_int_equal(advance(officer, 0), 0);
    assert_int_equal(receipt->state, KHO_RECEIPT_COMPLETE);
    uint64_t hash = XXH3_64bits(receipt->bytes, receipt->len);
    node_kill(&s->nodes[1]);
    assert_int_equal(advance(officer, 0), 0);
    assert_int_equal(XXH3_64bits(receipt->bytes, receipt->len), hash);
    story_expect(s, "42/address", "Hue");
    end();
}

/* Stores a record on one node alone, as a write in doubt may do. Returns false if the node is not
 * one of its replicas. */
static bool plant_on(struct node *node, const char *group, const char *key)
{
    uint8_t body[RAW_WRITE_MAX];
    uint64_t counter = version_counter_at(node_now(node).wall_ms);
    size_t len = raw_write_encode(key, "late", counter, false, body);
    int status = raw_request(node, raw_partition(s->cluster, group), WIRE_WRITE, 0, body, len);
    story_run_ms(s, 100);
    return status == 0;
}

static void plant(const char *key)
{
    assert_true(plant_on(&s->nodes[2], "42", key));
}

static void erase_without_the_planted_keys(void)
{
    begin(3);
    plant("42/late");
    plant("42/replaced");
    node_kill(&s->nodes[2]);
    assert_int_equal(erase(officer, "42", KHO_ERASE_GROUPS), 0);
    assert_int_equal(receipt->key_count, 2);
    story_put(s, "42/replaced", "new");
    story_put(s, "42/new", "new");
    sim_client_restart_as(s->client, &s->cluster->admin.crypto);
    bring_back(2);
}

static void keys_that_only_the_absent_node_had_are_added(void **state)
{
    (void)state;
    erase_without_the_planted_keys();
    assert_int_equal(advance(officer, 0), 0);
    assert_int_equal(receipt->key_count, 5);
    assert_true(!entry("42/late")->superseded && entry("42/replaced")->superseded);
    assert_int_equal(receipt->nodes[2].wait, KHO_WAIT_DELETION);
    assert_int_equal(story_repair(s, NULL), 0);
    complete();
    story_expect(s, "42/late", NULL);
    story_expect(s, "42/replaced", "new");
    story_expect(s, "42/new", "new");
    end();
}

/* A record that only an absent node has is ahead of the corrected clocks, and no client knows that
 * yet (R15). The receipt must erase it, and must keep a record that is written later. */
static void erase_after_clock_fault(int64_t lead_ms, bool restart)
{
    begin(3);
    for (unsigned i = 0; i < 3; i++)
        s->nodes[i].skew_ms = lead_ms;
    story_put(s, "42/name", "An");
    plant("42/late");
    story_put(s, "42/name", "An"); /* a real write in doubt would have had promises too */
    for (unsigned i = 0; i < 3; i++)
        s->nodes[i].skew_ms = 0;
    node_kill(&s->nodes[2]);
    for (unsigned i = 0; restart && i < 2; i++) {
        node_kill(&s->nodes[i]);
        bring_back(i);
    }
    sim_client_restart_as(officer, &officer_keys.crypto);
    assert_int_equal(erase(officer, "42", KHO_ERASE_GROUPS), 0);
    sim_client_restart_as(s->client, &s->cluster->admin.crypto);
    story_put(s, "42/new", "new");
    bring_back(2);
    node_kill(&s->nodes[0]); /* so that the read must spread the record, and cannot overrule it */
    story_expect(s, "42/late", "late");
    bring_back(0);
    assert_int_equal(story_repair(s, NULL), 0);
    assert_int_equal(advance(officer, 0), 0);
    assert_false(entry("42/late")->superseded);
    assert_int_equal(story_repair(s, NULL), 0);
    complete();
    story_expect(s, "42/late", NULL);
    story_expect(s, "42/new", "new");
    end();
}

static void the_time_of_an_erasure_follows_the_versions(void **state)
{
    (void)state;
    erase_after_clock_fault(3600 * 1000, true);
    erase_after_clock_fault(10 * KHO_YEAR_MS, true);
}

static void the_time_of_an_erasure_follows_single_keys(void **state)
{
    (void)state;
    erase_after_clock_fault(3600 * 1000, false);
    erase_after_clock_fault(10 * KHO_YEAR_MS, false);
}

/* An earlier time would let a restore bring records back, and a later one would erase new ones. */
static void one_wrong_clock_does_not_date_an_erasure(void **state)
{
    (void)state;
    const int64_t day_ms = 24 * 3600 * 1000;
    for (unsigned i = 0; i < 8; i++) {
        begin(3);
        s->cluster->wall_ms += 50 * day_ms;
        *(i % 4 < 2 ? &s->nodes[0].skew_ms : &officer->skew_ms) = (i % 2 == 0 ? -40 : 40) * day_ms;
        node_kill(&s->nodes[2]);
        sim_client_restart_as(officer, i < 4 ? &officer_keys.crypto : &s->cluster->admin.crypto);
        uint64_t begun_ms = node_now(&s->nodes[1]).wall_ms;
        assert_int_equal(erase(officer, "42", KHO_ERASE_GROUPS), 0);
        assert_in_range(receipt->time_ms, begun_ms, node_now(&s->nodes[1]).wall_ms);
        story_expect(s, "42/name", NULL);
        end();
    }
}

static void the_time_of_an_erasure_follows_a_small_lead(void **state)
{
    (void)state;
    erase_after_clock_fault(5000, false);
}

/* A write with a ballot `lead_ms` ahead of the versions has all promises, but reaches only the node
 * that is then away. The receipt must erase it, and must keep a record that is written later. */
static void erase_after_high_ballot(int64_t fault_ms, uint64_t lead_ms)
{
    const struct kho_item group = {.key = "42", .key_len = 2};
    const struct kho_erasure erasure = {"records", &group, 1, .flags = KHO_ERASE_GROUPS};
    struct call_result result = {0};
    uint8_t body[RAW_WRITE_MAX];
    begin(3);
    for (unsigned i = 0; i < 3; i++)
        s->nodes[i].skew_ms = fault_ms;
    story_put(s, "42/name", "An");
    story_put(s, "42/name", "An");
    uint32_t partition = raw_partition(s->cluster, "42");
    uint64_t counter = version_counter_at(node_now(&s->nodes[0]).wall_ms + lead_ms);
    struct wire_prepare_request prepare = {.key = {RECORDS, partition, {1, 1}},
                                           .ballot = {counter, 1}};
    wire_prepare_request_encode(&prepare, body);
    for (unsigned i = 0; i < 3; i++)
        assert_int_equal(
            raw_request(&s->nodes[i], partition, WIRE_PREPARE, 0, body, WIRE_PREPARE_REQUEST), 0);
    size_t len = raw_write_encode("42/late", "late", counter, false, body);
    assert_int_equal(raw_request(&s->nodes[2], partition, WIRE_WRITE, 0, body, len), 0);
    story_run_ms(s, 100);
    for (unsigned i = 0; i < 3; i++)
        s->nodes[i].skew_ms = 0;
    node_kill(&s->nodes[2]);
    sim_client_restart_as(officer, &officer_keys.crypto);

    assert_int_equal(await(&result, officer, submit_erase(&result, officer, &erasure, 0)), 0);
    sim_client_restart_as(s->client, &s->cluster->admin.crypto);
    story_put(s, "42/new", "new");
    bring_back(2);
    node_kill(&s->nodes[0]); /* so that the read must spread the record */
    story_expect(s, "42/late", "late");
    bring_back(0);
    assert_int_equal(advance(officer, 0), 0);
    assert_int_equal(story_repair(s, NULL), 0);
    complete();
    story_expect(s, "42/late", NULL);
    story_expect(s, "42/new", "new");
    end();
}

static void a_late_key_with_a_high_ballot_is_erased(void **state)
{
    (void)state;
    erase_after_high_ballot(0, 29000);
    erase_after_high_ballot(0, 500);
    erase_after_high_ballot(3600 * 1000, 29000);
}

/* Only a late key needs the erasure's time, so a high ballot delays no erasure without one. */
static void a_high_ballot_is_erased_at_once_if_all_replicas_respond(void **state)
{
    (void)state;
    begin(3);
    struct kho_item item = {"42/ahead", 8, .condition = KHO_IF_NEWER,
                            .version = {counter_in(s, 0) + version_counter_at(20000), 0}};
    struct call_result result = {0};
    assert_int_equal(await(&result, s->client,
                           submit_records(&result, s->client, CLIENT_PUT, "records", &item, 1, 0)),
                     0);
    uint64_t start_ms = node_now(&s->nodes[0]).wall_ms;
    assert_int_equal(erase(officer, "42", KHO_ERASE_GROUPS), 0);
    assert_in_range(node_now(&s->nodes[0]).wall_ms - start_ms, 0, 1000);
    assert_non_null(entry("42/ahead"));
    story_expect(s, "42/ahead", NULL);
    end();
}

/* The other nodes get the old record after they have signed their boundaries, and no listing shows
 * it any more. They must still recompact the segments that hold it. */
static void a_late_key_that_was_repaired_and_overwritten_needs_new_boundaries(void **state)
{
    (void)state;
    erase_without_the_planted_keys();
    assert_int_equal(story_repair(s, NULL), 0);
    story_put(s, "42/late", "second");
    story_put(s, "42/late", "third");
    story_put(s, "42/late", "fourth");
    story_flush(s);
    assert_int_equal(advance(officer, 0), 0);
    assert_true(entry("42/late") != NULL && entry("42/late")->superseded);
    complete();
    story_expect(s, "42/late", "fourth");
    end();
}

/* No listing can show the key, but the other nodes have stored it after their boundaries. */
static void a_late_key_of_a_dropped_collection_needs_new_boundaries(void **state)
{
    struct call_result result = {0};
    (void)state;
    erase_without_the_planted_keys();
    story_run_ms(s, RECOMPACTION_MS);
    assert_int_equal(story_repair(s, NULL), 0);
    assert_int_equal(
        await(&result, s->client, submit_collection_drop(&result, s->client, "records", 0)), 0);
    assert_int_equal(advance(s->client, 0), 0);
    assert_int_equal(receipt->nodes[0].wait, KHO_WAIT_RECOMPACTION);
    assert_int_equal(receipt->nodes[1].wait, KHO_WAIT_RECOMPACTION);
    story_end(s);
    free(receipt);
    receipt = NULL;
}

/* A read from the other two nodes would otherwise bring the old record back under a new ballot. */
static void a_newer_record_in_doubt_is_settled_before_it_is_kept(void **state)
{
    (void)state;
    begin(3);
    plant("42/late");
    node_kill(&s->nodes[2]);
    assert_int_equal(erase(officer, "42", KHO_ERASE_GROUPS), 0);
    story_run_ms(s, 100);
    uint64_t before_counter = version_counter_at(node_now(&s->nodes[0]).wall_ms);
    assert_true(plant_on(&s->nodes[0], "42", "42/late"));
    bring_back(2);
    assert_int_equal(advance(s->client, 0), 0);
    assert_true(entry("42/late")->conditional);
    node_kill(&s->nodes[0]);
    struct outcome read = story_read(s, s->client, CLIENT_STAT, "42/late", 0);
    assert_true(entry("42/late")->superseded ? read.version.counter >= before_counter
                                             : read.status == KHO_ENOTFOUND);
    end();
}

/* One put follows the other, so some are applied between the listing and the delete. */
static void a_late_key_that_is_written_during_the_check_is_kept(void **state)
{
    enum { KEYS = 24 };
    struct call_result result = {0};
    char keys[KEYS][16];
    bool written[KEYS];
    (void)state;
    begin(3);
    for (int i = 0; i < KEYS; i++) {
        snprintf(keys[i], sizeof keys[i], "42/late%d", i);
        plant(keys[i]);
    }
    node_kill(&s->nodes[2]);
    assert_int_equal(erase(officer, "42", KHO_ERASE_GROUPS), 0);
    bring_back(2);
    story_grant(s, "officer", RECORDS, KHO_RIGHT_ERASE | KHO_RIGHT_READ);
    int submitted = submit_receipt_advance(&result, officer, receipt, 0, 30000);
    for (int i = 0; i < KEYS; i++)
        written[i] = !result.done &&
                     story_write(s, s->client, CLIENT_PUT, keys[i], "new", NULL, 0).status == 0;
    assert_int_equal(await(&result, officer, submitted), 0);
    assert_int_equal(receipt->key_count, 2 + KEYS);
    assert_int_equal(story_repair(s, NULL), 0);
    complete();
    for (int i = 0; i < KEYS; i++)
        if (written[i])
            story_expect(s, keys[i], "new");
    end();
}

/* Erases a group, and returns the decoded receipt, whose claim the caller edits for forge(). */
static struct receipt *receipt_to_edit(void)
{
    struct receipt *real;
    begin(3);
    assert_int_equal(erase(officer, "42", KHO_ERASE_GROUPS), 0);
    assert_int_equal(receipt_decode(NULL, receipt->bytes, receipt->len, &real), 0);
    return real;
}

/* Replaces the latest receipt with one that has the edited claim and no statements. */
static void forge(struct receipt *edited)
{
    struct receipt *forged;
    assert_int_equal(receipt_create(NULL, &edited->claim, &edited->map, &forged), 0);
    free(edited);
    free(receipt);
    receipt = &forged->view;
}

static void a_receipt_without_statements_deletes_nothing(void **state)
{
    struct receipt *edited = receipt_to_edit();
    (void)state;
    edited->claim.groups = &(struct kho_receipt_key){.key = "421", .key_len = 3};
    edited->claim.time_ms += 1000;
    forge(edited);
    assert_int_equal(advance(s->client, 0), KHO_ERECEIPT);
    end();
}

/* Adds the boundaries of the first node to a forged receipt, as a thief of its key can do. */
static void sign_with_one_node(void)
{
    struct receipt *forged = KHO_CONTAINER_OF(receipt, struct receipt, view);
    struct fake_crypto stolen;
    struct map_node node;
    map_node(&forged->map, 0, &node);
    fake_crypto_init(&stolen, KHO_ROLE_NODE, node.name, 0);
    assert_int_equal(receipt_bind(&stolen.crypto, forged), 0);
    struct erasure_statement statement = {.kind = ERASURE_BOUNDARY,
                                          .cluster = forged->map.cluster,
                                          .incarnation = node.incarnation,
                                          .epoch = forged->map.epoch,
                                          .time_ms = forged->claim.time_ms};
    memcpy(statement.subject, forged->boundary_subject, sizeof statement.subject);
    for (; statement.shard < node.shards; statement.shard++) {
        uint8_t *to = forged->slots[statement.shard].boundary;
        assert_int_equal(erasure_statement_sign(&stolen.crypto, &statement, to), 0);
    }
    const char *reason;
    assert_int_equal(receipt_judge(&stolen.crypto, forged, &reason), 0);
}

static void a_receipt_that_one_node_has_signed_deletes_nothing(void **state)
{
    struct receipt *edited = receipt_to_edit();
    (void)state;
    edited->claim.groups = &(struct kho_receipt_key){.key = "421", .key_len = 3};
    edited->claim.time_ms += 1000;
    forge(edited);
    sign_with_one_node();
    assert_int_equal(advance(s->client, 0), KHO_ERECEIPT);
    end();
}

/* Anybody can write such a receipt, and put it where an admin checks receipts. The nodes would sign
 * for a live key with a low version, and a mirror would then trust the receipt. */
static void a_forged_receipt_is_not_signed(void **state)
{
    struct receipt *edited = receipt_to_edit();
    (void)state;
    edited->claim.keys =
        &(struct kho_receipt_key){.key = "421/name", .key_len = 8, .version = {1, 0}};
    edited->claim.key_count = 1;
    forge(edited);
    const struct kho_receipt *forged = receipt;
    assert_int_equal(advance(s->client, 0), KHO_ERECEIPT);
    assert_ptr_equal(receipt, forged);
    end();
}

/* No later call would accept it. */
static void a_receipt_without_a_majority_is_not_returned(void **state)
{
    unsigned outsider = 0;
    (void)state;
    begin(4);
    while (map_is_replica_in_any_placement(client_map(s->client->client),
                                           raw_partition(s->cluster, "42"), 3, outsider))
        outsider++;
    node_kill(&s->nodes[outsider]);
    node_kill(&s->nodes[(outsider + 1) % 4]);
    assert_int_equal(erase(officer, "42/name", 0), KHO_EUNAVAILABLE);
    assert_null(receipt);
    bring_back(outsider);
    story_expect(s, "42/name", NULL);
    assert_int_equal(erase(officer, "42/name", 0), 0);
    end();
}

static int change_node(enum kho_node_verb verb, const uint8_t *erased)
{
    struct call_result result = {0};
    struct kho_node_change change = {.verb = verb, .name = s->nodes[3].name};
    if (erased != NULL)
        memcpy(change.erased, erased, sizeof change.erased);
    if (verb == KHO_NODE_REBALANCE)
        change.name = NULL;
    return await(&result, s->client, submit_node_change(&result, s->client, &change, 0));
}

static void rebalance(void)
{
    while (client_map(s->client->client)->previous_count > 0) {
        assert_int_equal(story_repair(s, NULL), 0);
        assert_int_equal(change_node(KHO_NODE_REBALANCE, NULL), 0);
    }
}

static void drain(void)
{
    assert_int_equal(change_node(KHO_NODE_DRAIN, NULL), 0);
    rebalance();
}

static void a_rebalance_and_a_lost_directory_reopen_the_work(void **state)
{
    struct kho_security_change destroyed = {.action = KHO_SECURITY_DESTROYED};
    (void)state;
    begin(4);
    assert_int_equal(erase(s->client, "42", KHO_ERASE_GROUPS | KHO_ERASE_NOW), 0);
    drain();
    assert_int_equal(change_node(KHO_NODE_REMOVE, NULL), 0);
    assert_int_equal(advance(s->client, KHO_ERASE_NOW), 0);
    story_run_ms(s, RECOMPACTION_MS);
    assert_int_equal(advance(officer, 0), 0);
    assert_true(receipt->state == KHO_RECEIPT_OPEN && receipt->node_count == 4);
    assert_int_equal(receipt->nodes[3].wait, KHO_WAIT_LOST_DIRECTORY);
    memcpy(destroyed.incarnation, receipt->nodes[3].incarnation, 16);
    assert_int_equal(story_security_change(s->client, destroyed), 0);
    complete();
    end();
}

static void a_late_key_of_a_node_that_has_left_is_found(void **state)
{
    struct kho_security_change destroyed = {.action = KHO_SECURITY_DESTROYED};
    char group[16], key[32];
    (void)state;
    begin(4);
    struct node *leaving = &s->nodes[3];
    for (int i = 0; i == 0 || !plant_on(leaving, group, key); i++) {
        assert_true(i < 100);
        snprintf(group, sizeof group, "7%d", i);
        snprintf(key, sizeof key, "%s/late", group);
    }
    const struct map *map = client_map(s->client->client);
    const unsigned other = map_is_replica(map, raw_partition(s->cluster, group), 3, 0) ? 0 : 1;
    node_kill(leaving);
    assert_int_equal(change_node(KHO_NODE_DRAIN, NULL), 0);
    assert_int_equal(erase(officer, group, KHO_ERASE_GROUPS | KHO_ERASE_ACCEPT_ABSENT), 0);
    assert_int_equal(receipt->key_count, 0);
    bring_back(3);

    /* The record was never acknowledged, so the other two replicas could overrule it if they
     * responded first. Without one of them, a read must spread it. */
    reach(s, s->client->index, 0xFu & ~(1u << other));
    story_expect(s, key, "late");
    reach(s, s->client->index, 0xFu);
    story_run_ms(s, 5000);
    rebalance();
    story_expect(s, key, "late");
    assert_int_equal(change_node(KHO_NODE_REMOVE, NULL), 0);
    memcpy(destroyed.incarnation, leaving->incarnation.bytes, 16);
    assert_int_equal(story_security_change(s->client, destroyed), 0);
    complete();
    story_expect(s, key, NULL);
    end();
}

static void a_drained_node_is_erased_alone(void **state)
{
    (void)state;
    begin(4);
    const struct kho_erasure erasure = {.node = s->nodes[3].name, .flags = KHO_ERASE_NOW};
    assert_int_equal(erase_with(s->client, erasure), -EBUSY);
    assert_int_equal(erase_with(s->client, (struct kho_erasure){.node = "nobody"}), -ENOENT);
    drain();
    assert_int_equal(erase_with(officer, (struct kho_erasure){.node = erasure.node}), KHO_EDENIED);
    assert_int_equal(erase_with(s->client, erasure), 0);
    story_run_ms(s, RECOMPACTION_MS);
    assert_int_equal(advance(s->client, 0), 0);
    assert_true(receipt->state == KHO_RECEIPT_COMPLETE && receipt->node_count == 1);
    assert_int_equal(change_node(KHO_NODE_REMOVE, receipt->nodes[0].incarnation), 0);
    assert_int_equal(client_map(s->client->client)->security.lost_count, 0);
    end();
}

static void a_refused_erasure_deletes_nothing(void **state)
{
    (void)state;
    begin(3);
    assert_int_equal(erase(officer, "421/name", KHO_ERASE_NOW), KHO_EDENIED);
    story_grant(s, "writer", RECORDS, KHO_RIGHT_WRITE);
    fake_crypto_init(&other_keys, KHO_ROLE_SERVICE, "writer", 1);
    sim_client_restart_as(officer, &other_keys.crypto);
    assert_int_equal(erase(officer, "421/name", 0), KHO_EDENIED);
    assert_null(receipt);
    end();
}

static void a_group_needs_a_quorum(void **state)
{
    (void)state;
    begin(3);
    node_kill(&s->nodes[1]);
    node_kill(&s->nodes[2]);
    assert_int_equal(erase(officer, "7", KHO_ERASE_GROUPS), KHO_EUNAVAILABLE);
    assert_null(receipt);
    bring_back(1);
    end();
}

static void a_large_group_is_erased_in_parts(void **state)
{
    enum { COUNT = 3100 };
    const struct kho_item group = {.key = "7", .key_len = 1};
    struct kho_erasure erasure = {"records", &group, 1, .flags = KHO_ERASE_GROUPS};
    size_t erased = 0;
    (void)state;
    begin(3);
    story_fill(s, "7/", COUNT);
    assert_int_equal(erase_with(officer, erasure), -E2BIG);
    for (erasure.parts = 2; erasure.part < 2; erasure.part++) {
        assert_int_equal(erase_with(officer, erasure), 0);
        erased += receipt->key_count;
    }
    assert_int_equal(erased, COUNT);
    complete();
    end();
}

/* Many collections leave each a small table of promises. The deletes evict each other's promises,
 * so every replica refuses some tombstones. All but the `hung` nodes sign without a repair. */
static void erase_with_evictions(uint8_t nodes, unsigned hung, bool as_admin, unsigned keys)
{
    struct cluster_options options;
    cluster_options_init(&options);
    options.nodes = options.replicas = nodes;
    options.filler_collections = 200;
    begin_with(options);
    story_fill(s, "7/", keys);
    story_flush(s);
    for (unsigned i = 0; i < hung; i++)
        node_pause(&s->nodes[i], 600 * SIM_S);
    struct sim_client *eraser = as_admin ? s->client : officer;
    assert_int_equal(erase(eraser, "7", KHO_ERASE_GROUPS), 0);
    assert_true(observed(s, eraser->index)->cas_rewrites > 0);
    assert_int_equal(receipt->key_count, keys);
    for (unsigned i = hung; i < nodes; i++)
        assert_in_range(receipt->nodes[i].wait, KHO_WAIT_NOTHING, KHO_WAIT_RECOMPACTION);
    end();
}

static void evicted_promises_do_not_stop_an_admin(void **state)
{
    (void)state;
    erase_with_evictions(3, 0, true, 600);
}

static void evicted_promises_do_not_stop_an_eraser_that_may_not_read(void **state)
{
    (void)state;
    erase_with_evictions(3, 0, false, 1500);
}

static void evicted_promises_do_not_stop_a_majority(void **state)
{
    (void)state;
    erase_with_evictions(3, 1, false, 600);
    erase_with_evictions(5, 1, false, 600);
}

/* Runs an erasure until it asks for the boundaries. The last node refuses the final tombstone. */
static const struct erasure_call *begin_with_refusal(struct call_result *result)
{
    const struct kho_item item = {.key = "42/name", .key_len = 7};
    const struct kho_erasure erasure = {"records", &item, 1, .flags = 0};
    struct cluster_options options;
    cluster_options_init(&options);
    begin_with(options);
    assert_int_equal(submit_erase(result, officer, &erasure, 30000), 0);
    const struct erasure_call *call =
        KHO_CONTAINER_OF(officer->client->calls.next, struct erasure_call, base.call.link);
    while (call->step != ERASE_RENEW)
        assert_true(sim_step(&s->sim) && !result->done);
    run_to_state(s, &officer->client->internal_calls, KEY_OP_PROPOSING);
    reach(s, officer->index, N0 | N1);
    fence(s, 2, counter_in(s, 2000));
    reach(s, officer->index, ALL_NODES);
    while (!call->started)
        assert_true(sim_step(&s->sim) && !result->done);
    return call;
}

static void begin_with_catch_up(struct call_result *result)
{
    const struct erasure_call *call = begin_with_refusal(result);
    while (call->records == NULL)
        assert_true(sim_step(&s->sim) && !result->done);
    run_to_state(s, &officer->client->internal_calls, KEY_OP_PROPOSING);
}

static void a_catch_up_keeps_a_newer_record(void **state)
{
    struct call_result result = {0};
    (void)state;
    begin_with_catch_up(&result);
    reach(s, officer->index, 0);
    story_put(s, "42/name", "An again");
    story_flush(s);
    reach(s, officer->index, ALL_NODES);
    assert_int_equal(await(&result, officer, 0), 0);
    complete();
    story_expect(s, "42/name", "An again");
    end();
}

static void a_cancelled_catch_up_leaves_a_receipt(void **state)
{
    struct call_result result = {0};
    (void)state;
    begin_with_catch_up(&result);
    call_cancel(officer->client, result.call, sim_client_now(officer));
    sim_client_step_soon(officer);
    assert_int_equal(await(&result, officer, 0), KHO_ECANCELED);
    assert_int_equal(story_repair(s, NULL), 0);
    complete();
    end();
}

/* linger_ms limits only the work that remains after the calls have ended. */
static void a_closing_client_finishes_its_catch_up(void **state)
{
    struct call_result result = {0};
    (void)state;
    begin_with_refusal(&result);
    officer->client->linger_ms = 1;
    client_close(officer->client, NULL, sim_client_now(officer));
    while (!result.done) { /* every request to the last node is slow */
        reach(s, officer->index, N0 | N1);
        story_run_ms(s, 2);
        reach(s, officer->index, ALL_NODES);
        cluster_run(s->cluster, 200 * SIM_US);
    }
    assert_int_equal(await(&result, officer, 0), 0);
    assert_in_range(receipt->nodes[2].wait, KHO_WAIT_NOTHING, KHO_WAIT_RECOMPACTION);
    end();
}

/* The first node dies, so the majority needs the last one. That also misses a newer value, which no
 * catch-up rewrites. The erasure waits for it, and names the cause if its time runs out. */
static void an_erasure_waits_for_a_replica_that_it_needs(void **state)
{
    (void)state;
    for (int recovers = 0; recovers < 2; recovers++) {
        struct call_result result = {0};
        begin_with_refusal(&result);
        reach(s, officer->index, 0);
        reach(s, s->client->index, N0 | N1);
        story_put(s, "42/name", "An again");
        node_kill(&s->nodes[0]);
        reach(s, officer->index, ALL_NODES);
        story_run_ms(s, recovers ? 15000 : 30000);
        assert_int_equal(result.done, !recovers);
        reach(s, s->client->index, ALL_NODES);
        story_restart_client(s);
        story_expect(s, "42/name", "An again");
        assert_int_equal(await(&result, officer, 0), recovers ? 0 : KHO_ENOTDELETED);
        end();
    }
}

/* In a mirror, a record's version is its origin, but the nodes compare ballots. */
static void a_repeated_erasure_keeps_newer_records(void **state)
{
    (void)state;
    begin(3);
    struct kho_version version = story_read(s, s->client, CLIENT_STAT, "421/name", 0).version;
    version.counter--;
    const struct kho_item items[] = {
        {"42/name", 7, .condition = KHO_IF_NEWER, .version = version},
        {"421/name", 8, .condition = KHO_IF_NEWER, .version = version}};
    for (int round = 0; round < 2; round++) {
        assert_int_equal(erase_with(officer, (struct kho_erasure){"records", items, 2, .flags = 0}),
                         0);
        assert_true(!entry("42/name")->superseded && entry("421/name")->superseded);
        assert_true(entry("42/name")->conditional);
        assert_true(entry("42/name")->version.counter > version.counter);
    }
    complete();
    story_expect(s, "42/name", NULL);
    end();
}

/* The delete reaches one node, and a put builds on it. The delete then learns from that put that it
 * was applied, but no replica has its tombstone any more. */
static void a_put_that_follows_a_delete_in_doubt_is_kept(void **state)
{
    struct call_result result = {0};
    (void)state;
    begin(3);
    const struct kho_item item = {"42/name", 7, .condition = KHO_IF_NEWER,
                                  .version = {counter_in(s, 1), 0}};
    const struct kho_erasure erasure = {"records", &item, 1, .flags = 0};
    const struct queue *deletes = &officer->client->internal_calls;
    int submitted = submit_erase(&result, officer, &erasure, 30000);
    while (queue_empty(deletes) && !result.done)
        cluster_run(s->cluster, 5 * SIM_US);
    run_to_state(s, deletes, KEY_OP_PROPOSING);
    reach(s, officer->index, N0);
    story_run_ms(s, 30);
    reach(s, s->client->index, N0 | N1);
    story_put(s, "42/name", "An again");
    reach(s, s->client->index, ALL_NODES);
    story_flush(s);
    reach(s, officer->index, ALL_NODES);
    assert_int_equal(await(&result, officer, submitted), 0);
    assert_int_equal(observed(s, officer->index)->cas_conflicts, 0);
    assert_true(entry("42/name")->superseded);
    complete();
    story_expect(s, "42/name", "An again");
    end();
}

static void a_group_cannot_be_erased_on_a_condition(void **state)
{
    (void)state;
    begin(3);
    const struct kho_item group = {"42", 2, .condition = KHO_IF_NEWER, .version = {1, 0}};
    struct kho_erasure erasure = {"records", &group, 1, .flags = KHO_ERASE_GROUPS};
    assert_int_equal(client_erase(officer->client, &erasure, 0, NULL, node_now(&s->nodes[0]), NULL),
                     -EINVAL);
    end();
}

/* Whenever the map changes during the call, the receipt gets every key and every boundary. */
static void the_map_may_change_at_any_step(void **state)
{
    const struct kho_item group = {.key = "42", .key_len = 2};
    const struct kho_erasure erasure = {"records", &group, 1, .flags = KHO_ERASE_GROUPS};
    (void)state;
    begin(3);
    for (unsigned delay = 0; delay < 24; delay++) {
        struct call_result result = {0};
        int submitted = submit_erase(&result, officer, &erasure, 30000);
        cluster_run(s->cluster, delay * 250 * SIM_US);
        story_grant(s, "tax", RECORDS, delay % 2 ? KHO_RIGHT_READ : KHO_RIGHT_LIST);
        assert_int_equal(await(&result, officer, submitted), 0);
        assert_int_equal(receipt->key_count, 2);
        for (size_t i = 0; i < receipt->node_count; i++)
            assert_in_range(receipt->nodes[i].wait, KHO_WAIT_NOTHING, KHO_WAIT_RECOMPACTION);
    }
    complete();
    end();
}

/* A restore writes an old value after the listing and the deletes, and finds no entry yet. */
static void erase_beside_restore(const char *subject, unsigned flags, const char *restored)
{
    const struct kho_item item = {.key = subject, .key_len = strlen(subject)};
    const struct kho_erasure erasure = {"records", &item, 1, .flags = flags};
    struct call_result result = {0};
    begin(3);
    int submitted = submit_erase(&result, officer, &erasure, 30000);
    const struct erasure_call *call =
        KHO_CONTAINER_OF(officer->client->calls.next, struct erasure_call, base.call.link);
    while (call->step != ERASE_RECORD)
        assert_true(sim_step(&s->sim) && !result.done);
    reach(s, officer->index, 0);
    story_put(s, restored, "An");
    assert_int_equal(call->step, ERASE_RECORD);
    reach(s, officer->index, ALL_NODES);
    assert_int_equal(await(&result, officer, submitted), 0);
    complete();
    story_expect(s, restored, NULL);
    assert_false(entry(restored)->superseded);
    end();
}

static void a_record_that_returns_before_the_entries_is_erased(void **state)
{
    (void)state;
    erase_beside_restore("42", KHO_ERASE_GROUPS, "42/purged");
    erase_beside_restore("42", KHO_ERASE_GROUPS, "42/name");
    erase_beside_restore("42/name", 0, "42/name");
}

/* A restore finds or writes a tombstone after the erasure's deletes, and finds no entry yet. It
 * writes only when the receipt is complete, on the condition that the key still has that tombstone.
 */
static void erase_before_restore(const char *subject, unsigned flags, const char *restored)
{
    struct kho_item item = {.key = subject, .key_len = strlen(subject)};
    const struct kho_erasure erasure = {"records", &item, 1, .flags = flags};
    struct call_result result = {0}, put = {0};
    begin(3);
    int submitted = submit_erase(&result, officer, &erasure, 30000);
    const struct erasure_call *call =
        KHO_CONTAINER_OF(officer->client->calls.next, struct erasure_call, base.call.link);
    while (call->step != ERASE_RECORD)
        assert_true(sim_step(&s->sim) && !result.done);
    reach(s, officer->index, 0);
    item =
        (struct kho_item){.key = restored, .key_len = strlen(restored), .condition = KHO_IF_ABSENT};
    item.version = story_read(s, s->client, CLIENT_STAT, restored, 0).version;
    if (item.version.counter == 0)
        item.version = story_write(s, s->client, CLIENT_DEL, restored, NULL, NULL, 0).version;
    reach(s, officer->index, ALL_NODES);
    assert_int_equal(await(&result, officer, submitted), 0);
    complete();
    assert_int_equal(submit_records(&put, s->client, CLIENT_PUT, "records", &item, 1, 0), 0);
    assert_true(call_result_wait(&put, s->client, 60 * SIM_S));
    assert_int_equal(put.results[0].status, KHO_ECHANGED);
    call_result_fini(&put);
    end();
}

static void a_write_that_has_missed_the_entries_is_refused(void **state)
{
    (void)state;
    erase_before_restore("42", KHO_ERASE_GROUPS, "42/purged");
    erase_before_restore("42", KHO_ERASE_GROUPS, "42/name");
    erase_before_restore("42/name", 0, "42/name");
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_service_erases_a_group_with_a_node_away),
        cmocka_unit_test(a_write_that_has_missed_the_entries_is_refused),
        cmocka_unit_test(a_service_erases_an_empty_value),
        cmocka_unit_test(a_complete_receipt_needs_no_node),
        cmocka_unit_test(keys_that_only_the_absent_node_had_are_added),
        cmocka_unit_test(the_time_of_an_erasure_follows_the_versions),
        cmocka_unit_test(the_time_of_an_erasure_follows_single_keys),
        cmocka_unit_test(the_time_of_an_erasure_follows_a_small_lead),
        cmocka_unit_test(one_wrong_clock_does_not_date_an_erasure),
        cmocka_unit_test(a_late_key_with_a_high_ballot_is_erased),
        cmocka_unit_test(a_high_ballot_is_erased_at_once_if_all_replicas_respond),
        cmocka_unit_test(a_late_key_that_was_repaired_and_overwritten_needs_new_boundaries),
        cmocka_unit_test(a_late_key_that_is_written_during_the_check_is_kept),
        cmocka_unit_test(a_receipt_without_statements_deletes_nothing),
        cmocka_unit_test(a_receipt_that_one_node_has_signed_deletes_nothing),
        cmocka_unit_test(a_newer_record_in_doubt_is_settled_before_it_is_kept),
        cmocka_unit_test(a_forged_receipt_is_not_signed),
        cmocka_unit_test(a_receipt_without_a_majority_is_not_returned),
        cmocka_unit_test(a_late_key_of_a_dropped_collection_needs_new_boundaries),
        cmocka_unit_test(a_late_key_of_a_node_that_has_left_is_found),
        cmocka_unit_test(a_group_cannot_be_erased_on_a_condition),
        cmocka_unit_test(a_rebalance_and_a_lost_directory_reopen_the_work),
        cmocka_unit_test(a_drained_node_is_erased_alone),
        cmocka_unit_test(a_refused_erasure_deletes_nothing),
        cmocka_unit_test(a_group_needs_a_quorum),
        cmocka_unit_test(a_large_group_is_erased_in_parts),
        cmocka_unit_test(evicted_promises_do_not_stop_an_admin),
        cmocka_unit_test(evicted_promises_do_not_stop_an_eraser_that_may_not_read),
        cmocka_unit_test(evicted_promises_do_not_stop_a_majority),
        cmocka_unit_test(a_catch_up_keeps_a_newer_record),
        cmocka_unit_test(a_cancelled_catch_up_leaves_a_receipt),
        cmocka_unit_test(a_closing_client_finishes_its_catch_up),
        cmocka_unit_test(an_erasure_waits_for_a_replica_that_it_needs),
        cmocka_unit_test(a_repeated_erasure_keeps_newer_records),
        cmocka_unit_test(a_put_that_follows_a_delete_in_doubt_is_kept),
        cmocka_unit_test(the_map_may_change_at_any_step),
        cmocka_unit_test(a_record_that_returns_before_the_entries_is_erased),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
