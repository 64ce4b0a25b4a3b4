/* A receipt is complete only if an admin's map and every shard's statements prove it. Whoever
 * edits or forges one gets a receipt that is invalid or open. */
#include "client/lib/erasure/verify.h"
#include "tests/lib/fake_receipt.h"
#include "tests/scenario/lib/story.h"

static struct fake_receipt fake;

static int begin(void **state)
{
    (void)state;
    fake_receipt_init(&fake);
    return 0;
}

/* Returns the state of an encoded receipt or KHO_ERECEIPT, and its last node's wait. */
static int state_of(const void *bytes, size_t len, enum kho_erasure_wait *ret_wait)
{
    struct fake_crypto verifier;
    struct kho_receipt *view;
    const char *reason;
    fake_crypto_init(&verifier, KHO_ROLE_AUDITOR, "court", 1);
    int status = receipt_verify(&verifier.crypto, NULL, bytes, len, &view, &reason);
    if (status != 0)
        return status;
    status = (int)view->state;
    *ret_wait = view->nodes[view->node_count - 1].wait;
    free(view);
    return status;
}

/* Each of these frees the receipt. */
static void expect_state(struct receipt *receipt, int state, enum kho_erasure_wait expected)
{
    enum kho_erasure_wait wait = KHO_WAIT_NOTHING;
    assert_int_equal(state_of(receipt->view.bytes, receipt->view.len, &wait), state);
    assert_int_equal(wait, expected);
    free(receipt);
}

static void expect_invalid(struct receipt *receipt)
{
    expect_state(receipt, KHO_ERECEIPT, KHO_WAIT_NOTHING);
}

static struct receipt_slot *last_slot(struct receipt *receipt)
{
    return &receipt->slots[receipt->slot_count - 1];
}

static void any_changed_or_missing_byte_is_detected(void **state)
{
    struct receipt *receipt = fake_receipt_build(&fake);
    size_t len = receipt->view.len, slots_at = len - receipt->slot_count * sizeof *receipt->slots;
    uint8_t *bytes = memcpy(test_calloc(1, len + 1), receipt->view.bytes, len);
    enum kho_erasure_wait wait;
    (void)state;
    for (size_t at = 0; at < len; at++) {
        bool is_cause = at >= slots_at && (at - slots_at) % sizeof *receipt->slots < 4;
        bytes[at] ^= 1;
        if (state_of(bytes, len, &wait) != (is_cause ? KHO_RECEIPT_COMPLETE : KHO_ERECEIPT))
            fail_msg("a change of byte %zu is misjudged", at);
        bytes[at] ^= 1;
        assert_int_equal(state_of(bytes, at, &wait), KHO_ERECEIPT);
    }
    assert_int_equal(state_of(bytes, len + 1, &wait), KHO_ERECEIPT);
    test_free(bytes);
    expect_state(receipt, KHO_RECEIPT_COMPLETE, KHO_WAIT_NOTHING);
}

static void only_an_admin_of_the_ca_vouches_for_the_nodes(void **state)
{
    (void)state;
    fake.admin.certificate.ca = 1;
    expect_invalid(fake_receipt_build(&fake));
    fake_crypto_init(&fake.admin, KHO_ROLE_SERVICE, "privacy-office", 1);
    expect_invalid(fake_receipt_build(&fake));
    fake.parts.security.level = KHO_SECURITY_OFF;
    expect_invalid(fake_receipt_build(&fake));
}

/* With another separator, the nodes would be asked about the hashes of other keys. */
static void the_claim_must_fit_the_map(void **state)
{
    fake.claim.scheme.separator = ':';
    expect_invalid(fake_receipt_build(&fake));
    begin(state);
    fake.claim.cluster.bytes[0]++;
    expect_invalid(fake_receipt_build(&fake));
}

static void a_node_cannot_sign_for_another(void **state)
{
    (void)state;
    fake_crypto_init(&fake.nodes[2], KHO_ROLE_NODE, "a", 1);
    expect_invalid(fake_receipt_build(&fake));
}

static void a_statement_counts_only_in_its_place(void **state)
{
    struct receipt *receipt = fake_receipt_build(&fake);
    (void)state;
    memcpy(receipt->slots[1].progress, receipt->slots[0].progress, ERASURE_STATEMENT_SIZE);
    expect_invalid(receipt);
}

static void statements_do_not_move_to_other_keys(void **state)
{
    struct receipt *real = fake_receipt_build(&fake);
    (void)state;
    fake.keys[0].key = "42/note";
    struct receipt *forged = fake_receipt_build(&fake);
    memcpy(forged->slots, real->slots, real->slot_count * sizeof *real->slots);
    expect_invalid(forged);
    free(real);
}

static void raise_boundary(struct erasure_statement *statement, uint32_t node)
{
    statement->segment += node == 2 && statement->kind == ERASURE_BOUNDARY;
}

/* The third node's new boundary could have followed damage on another node. */
static void progress_must_follow_all_boundaries(void **state)
{
    struct receipt *receipt = fake_receipt_build(&fake);
    (void)state;
    fake.edit = raise_boundary;
    fake_receipt_sign(&fake, receipt, ERASURE_BOUNDARY);
    expect_invalid(receipt);
}

/* An older map could omit a node that has joined since, or a directory that was lost. */
static void progress_must_be_of_the_maps_epoch(void **state)
{
    (void)state;
    fake.parts.security.lost_count = 1;
    struct receipt *real = fake_receipt_build(&fake);
    fake.parts.security.lost_count = 0;
    fake.parts.epoch--;
    struct receipt *forged = fake_receipt_build(&fake);
    memcpy(forged->slots, real->slots, real->slot_count * sizeof *real->slots);
    expect_invalid(forged);
    expect_state(real, KHO_RECEIPT_OPEN, KHO_WAIT_LOST_DIRECTORY);
}

static void postdate_boundary(struct erasure_statement *statement, uint32_t node)
{
    statement->epoch += node == 2 && statement->kind == ERASURE_BOUNDARY;
}

/* An older map could lack the collection, or show a name that it had earlier. */
static void the_map_must_not_be_older_than_a_boundary(void **state)
{
    (void)state;
    fake.edit = postdate_boundary;
    expect_invalid(fake_receipt_build(&fake));
}

static void predate_boundary(struct erasure_statement *statement, uint32_t node)
{
    statement->epoch -= node == 2 && statement->kind == ERASURE_BOUNDARY;
}

/* Such a boundary could name future versions, and so seem to cover records that are still live. */
static void a_boundary_must_not_be_older_than_the_collection(void **state)
{
    (void)state;
    fake.edit = predate_boundary;
    fake.collection.since = fake.parts.epoch - 1;
    expect_state(fake_receipt_build(&fake), KHO_RECEIPT_COMPLETE, KHO_WAIT_NOTHING);

    fake.collection.since++;
    expect_invalid(fake_receipt_build(&fake));
}

static void a_boundary_must_not_be_older_than_a_copy(void **state)
{
    (void)state;
    struct map_collection collections[] = {
        fake.collection, {.name = "copy", .id = 3, .replicas = 2, .separator = '/'}};
    fake.parts.collections = collections;
    fake.parts.collection_count = 2;

    uint8_t copy[RECEIPT_COPY];
    kho_store32(copy, collections[1].id);
    kho_store16(copy + 4, collections[1].separator);
    fake.claim.copies = copy;
    fake.claim.copy_count = 1;

    fake.edit = predate_boundary;
    collections[1].since = fake.parts.epoch - 1;
    expect_state(fake_receipt_build(&fake), KHO_RECEIPT_COMPLETE, KHO_WAIT_NOTHING);

    collections[1].since++;
    expect_invalid(fake_receipt_build(&fake));
}

/* The nodes sign for any keys of a collection that they do not know. */
static void a_missing_collection_must_be_older_than_the_map(void **state)
{
    (void)state;
    fake.claim.scheme.collection = (uint32_t)fake.parts.epoch - 1;
    expect_state(fake_receipt_build(&fake), KHO_RECEIPT_COMPLETE, KHO_WAIT_NOTHING);
    fake.claim.scheme.collection++;
    expect_invalid(fake_receipt_build(&fake));
}

/* Ids run ahead of the epoch if one change creates several collections. */
static void a_dropped_collection_may_have_an_id_above_the_epoch(void **state)
{
    (void)state;
    fake.parts.last_id = (uint32_t)fake.parts.epoch + 3;
    fake.claim.scheme.collection = fake.parts.last_id;
    expect_state(fake_receipt_build(&fake), KHO_RECEIPT_COMPLETE, KHO_WAIT_NOTHING);

    fake.claim.scheme.collection++;
    expect_invalid(fake_receipt_build(&fake));
}

static void an_unfinished_recompaction_keeps_it_open(void **state)
{
    (void)state;
    fake.edit = raise_boundary;
    expect_state(fake_receipt_build(&fake), KHO_RECEIPT_OPEN, KHO_WAIT_RECOMPACTION);
}

static void raise_generation(struct erasure_statement *statement, uint32_t node)
{
    statement->generation += node == 2 && statement->kind == ERASURE_PROGRESS;
}

static void a_new_generation_needs_a_new_boundary(void **state)
{
    (void)state;
    fake.edit = raise_generation;
    expect_state(fake_receipt_build(&fake), KHO_RECEIPT_OPEN, KHO_WAIT_STATEMENT);
}

static void one_missing_statement_keeps_it_open(void **state)
{
    struct receipt *receipt = fake_receipt_build(&fake);
    (void)state;
    memset(last_slot(receipt)->progress, 0, ERASURE_STATEMENT_SIZE);
    kho_store32(last_slot(receipt)->cause, (uint32_t)KHO_EUNAVAILABLE);
    expect_state(receipt, KHO_RECEIPT_OPEN, KHO_WAIT_UNREACHABLE);

    receipt = fake_receipt_build(&fake);
    memset(last_slot(receipt)->boundary, 0, ERASURE_STATEMENT_SIZE);
    kho_store32(last_slot(receipt)->cause, (uint32_t)KHO_ENOTDELETED);
    fake_receipt_sign(&fake, receipt, ERASURE_PROGRESS);
    expect_state(receipt, KHO_RECEIPT_OPEN, KHO_WAIT_DELETION);
}

static void only_a_drained_node_is_erased_alone(void **state)
{
    (void)state;
    fake.claim = (struct receipt_claim){.cluster = fake.parts.cluster,
                                        .node = fake.map_nodes[2].incarnation,
                                        .scheme = {.collection = KHO_ALL},
                                        .parts = 1};
    expect_state(fake_receipt_build(&fake), KHO_RECEIPT_COMPLETE, KHO_WAIT_NOTHING);
    fake.claim.node = fake.map_nodes[0].incarnation;
    expect_invalid(fake_receipt_build(&fake));
}

static void it_covers_what_precedes_its_oldest_tombstone(void **state)
{
    (void)state;
    fake.keys[1].version.counter = version_counter_at(FAKE_RECEIPT_MS - 5);
    struct receipt *receipt = fake_receipt_build(&fake);
    assert_int_equal(receipt->view.before_ms, FAKE_RECEIPT_MS - 5);
    free(receipt);
}

/* A receipt may be handed to a citizen, who must not learn which services use the records. */
static void it_contains_no_grant_and_no_limit(void **state)
{
    uint8_t grant[MAP_GRANT], limit[MAP_LIMIT];
    (void)state;
    map_grant_encode(&(struct kho_grant){.service = "police",
                                         .purpose = "inquiry",
                                         .collection = 1,
                                         .rights = KHO_RIGHT_READ,
                                         .until_s = 1},
                     grant);
    map_limit_encode(&(struct kho_limit){.service = "police", .operations = 1}, limit);
    fake.parts.security = (struct map_security){.level = KHO_SECURITY_ENFORCED,
                                                .grant_count = 1,
                                                .limit_count = 1,
                                                .grants = grant,
                                                .limits = limit};
    struct receipt *receipt = fake_receipt_build(&fake);
    assert_null(memmem(receipt->view.bytes, receipt->view.len, "police", 6));
    assert_null(memmem(receipt->view.bytes, receipt->view.len, "inquiry", 7));

    /* Its map is no map for a node, which would then deny the service. */
    struct map alone;
    struct map_judgement judgement;
    assert_int_equal(map_decode(receipt->map.bytes, receipt->map.length, &alone), 0);
    assert_int_equal(map_may_follow(&fake.admin.crypto, NULL, &alone, MAP_NO_CLOCK, &judgement),
                     KHO_EUNSIGNED);
    expect_state(receipt, KHO_RECEIPT_COMPLETE, KHO_WAIT_NOTHING);
}

/* An admin may have signed a second map of the same epoch, which was never committed. */
static void progress_must_be_of_the_very_same_map(void **state)
{
    (void)state;
    fake.parts.security.lost_count = 1;
    struct receipt *real = fake_receipt_build(&fake);
    fake.parts.security.lost_count = 0;
    struct receipt *forged = fake_receipt_build(&fake);
    memcpy(forged->slots, real->slots, real->slot_count * sizeof *real->slots);
    expect_invalid(forged);
    free(real);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup(any_changed_or_missing_byte_is_detected, begin),
        cmocka_unit_test_setup(only_an_admin_of_the_ca_vouches_for_the_nodes, begin),
        cmocka_unit_test_setup(the_claim_must_fit_the_map, begin),
        cmocka_unit_test_setup(a_node_cannot_sign_for_another, begin),
        cmocka_unit_test_setup(a_statement_counts_only_in_its_place, begin),
        cmocka_unit_test_setup(statements_do_not_move_to_other_keys, begin),
        cmocka_unit_test_setup(progress_must_follow_all_boundaries, begin),
        cmocka_unit_test_setup(progress_must_be_of_the_maps_epoch, begin),
        cmocka_unit_test_setup(the_map_must_not_be_older_than_a_boundary, begin),
        cmocka_unit_test_setup(a_boundary_must_not_be_older_than_the_collection, begin),
        cmocka_unit_test_setup(a_boundary_must_not_be_older_than_a_copy, begin),
        cmocka_unit_test_setup(a_missing_collection_must_be_older_than_the_map, begin),
        cmocka_unit_test_setup(a_dropped_collection_may_have_an_id_above_the_epoch, begin),
        cmocka_unit_test_setup(an_unfinished_recompaction_keeps_it_open, begin),
        cmocka_unit_test_setup(a_new_generation_needs_a_new_boundary, begin),
        cmocka_unit_test_setup(one_missing_statement_keeps_it_open, begin),
        cmocka_unit_test_setup(only_a_drained_node_is_erased_alone, begin),
        cmocka_unit_test_setup(it_covers_what_precedes_its_oldest_tombstone, begin),
        cmocka_unit_test_setup(it_contains_no_grant_and_no_limit, begin),
        cmocka_unit_test_setup(progress_must_be_of_the_very_same_map, begin),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
