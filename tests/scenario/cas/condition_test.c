/* condition_test.c: conditions, expiry times and batches on a healthy cluster (R8). */
#include "client/lib/kv/items.h"
#include "tests/scenario/cas/cas_story.h"

static const struct kho_version no_version;

static void expect_changed(struct kho_result result, struct kho_version current)
{
    expect_result(result, KHO_ECHANGED, KHO_NOT_APPLIED);
    expect_version(result.version, current);
}

static struct kho_version expect_applied(struct kho_result result)
{
    expect_result(result, 0, KHO_APPLIED);
    return result.version;
}

static void run_batch(struct story *s, enum client_verb verb, const char *collection,
                      const struct kho_item *items, size_t count, struct call_result *ret_call)
{
    *ret_call = (struct call_result){0};
    story_await(s, ret_call,
                submit_records(ret_call, s->client, verb, collection, items, count, 0));
}

static uint64_t records_read(struct story *s)
{
    uint64_t sum = 0;
    for (unsigned node = 0; node < 3; node++)
        sum += node_stat(&s->nodes[node], STAT_reads);
    return sum;
}

/* A put or delete is applied exactly if its condition holds, and otherwise reports the version. */
static void test_if_version_and_if_absent(void **state)
{
    (void)state;
    struct story *s = cas_begin(3, 1);
    struct kho_version invented = {.counter = counter_in(s, 3600000), .writer = 1};
    expect_changed(write_item(s, 0, item_if("x", KHO_IF_VERSION, invented)), no_version);
    struct kho_version one = expect_applied(write_item(s, 0, item_if_absent("one")));
    assert_true(one.counter < invented.counter);
    expect_changed(write_item(s, 0, item_if_absent("x")), one);
    expect_changed(write_item(s, 0, item_if_absent(NULL)), one);
    struct kho_version two = expect_applied(write_item(s, 0, item_if("two", KHO_IF_VERSION, one)));
    expect_changed(write_item(s, 0, item_if("x", KHO_IF_VERSION, one)), two);
    expect_changed(write_item(s, 0, item_if(NULL, KHO_IF_VERSION, one)), two);
    expect_version(expect_get(s, 0, ALL_NODES, "two"), two);
    struct kho_version gone = expect_applied(write_item(s, 0, item_if(NULL, KHO_IF_VERSION, two)));
    expect_get(s, 0, ALL_NODES, NULL);
    expect_changed(write_item(s, 0, item_if("x", KHO_IF_VERSION, gone)), no_version);
    expect_applied(write_item(s, 0, item_if_absent("three")));
    expect_get(s, 0, ALL_NODES, "three");
    assert_int_equal(observed(s, 0)->cas_conflicts, 6);
    assert_int_equal(observed(s, 0)->cas_rewrites, 0);
    story_end(s);
}

/* A condition that holds needs no read. */
static void test_no_read(void **state)
{
    (void)state;
    struct story *s = cas_begin(3, 1);
    uint64_t before = records_read(s);
    struct kho_version one = expect_applied(write_item(s, 0, item_if_absent("one")));
    expect_applied(write_item(s, 0, item_if(NULL, KHO_IF_VERSION, one)));
    expect_applied(write_item(s, 0, item_if_absent("two")));
    assert_int_equal(records_read(s), before);
    expect_get(s, 0, ALL_NODES, "two");
    assert_true(records_read(s) > before);
    story_end(s);
}

/* Copies keep the version of their source, and the newest one wins in any order. */
static void test_if_newer(void **state)
{
    (void)state;
    struct story *s = cas_begin(3, 1);
    sim_client_restart_as(s->client, s->admin->crypto); /* only an admin may write far ahead */
    struct kho_version old = {1000, 5}, newer = {2000, 5}, future = {counter_in(s, 60000), 5};
    expect_version(expect_applied(write_item(s, 0, item_if("old", KHO_IF_NEWER, old))), old);
    expect_version(expect_applied(write_item(s, 0, item_if("new", KHO_IF_NEWER, newer))), newer);
    expect_changed(write_item(s, 0, item_if("old", KHO_IF_NEWER, old)), newer);
    expect_changed(write_item(s, 0, item_if("new", KHO_IF_NEWER, newer)), newer);
    expect_version(expect_get(s, 0, ALL_NODES, "new"), newer);
    expect_version(expect_applied(write_item(s, 0, item_if(NULL, KHO_IF_NEWER, future))), future);
    expect_changed(write_item(s, 0, item_if("new", KHO_IF_NEWER, newer)), no_version);
    future.counter = counter_in(s, KHO_COUNTER_COPY_AHEAD_MS + KHO_YEAR_MS);
    expect_result(write_item(s, 0, item_if("x", KHO_IF_NEWER, future)), KHO_ETOOFAR,
                  KHO_NOT_APPLIED);
    expect_get(s, 0, ALL_NODES, NULL);
    story_end(s);
}

/* A record that is written back gets the next version, and only if nothing else has changed it. */
static void test_keep_age(void **state)
{
    (void)state;
    struct story *s = cas_begin(3, 1);
    struct kho_version one = expect_applied(write_item(s, 0, item_if_absent("one")));
    struct kho_version two = {one.counter, one.writer + 1}, three = {one.counter, one.writer + 2};
    expect_version(expect_applied(write_item(s, 0, item_if("one", KHO_IF_VERSION_KEEP_AGE, one))),
                   two);
    expect_changed(write_item(s, 0, item_if("x", KHO_IF_VERSION, one)), two);
    expect_changed(write_item(s, 0, item_if("x", KHO_IF_VERSION_KEEP_AGE, one)), two);
    expect_changed(write_item(s, 0, item_if("x", KHO_IF_VERSION_KEEP_AGE, three)), two);
    expect_version(expect_applied(write_item(s, 0, item_if("one", KHO_IF_VERSION_KEEP_AGE, two))),
                   three);
    expect_version(expect_get(s, 0, ALL_NODES, "one"), three);
    struct kho_version gone =
        expect_applied(write_item(s, 0, item_if(NULL, KHO_IF_VERSION, three)));
    expect_changed(write_item(s, 0, item_if("x", KHO_IF_VERSION_KEEP_AGE, gone)), no_version);
    expect_changed(write_item(s, 0, item_if(NULL, KHO_IF_VERSION, gone)), no_version);
    expect_version(expect_applied(write_item(s, 0, item_if(NULL, KHO_IF_VERSION_KEEP_AGE, gone))),
                   (struct kho_version){gone.counter, gone.writer + 1});
    expect_changed(write_item(s, 0, item_if(NULL, KHO_IF_VERSION_KEEP_AGE, gone)), no_version);
    expect_get(s, 0, ALL_NODES, NULL);
    story_end(s);
}

static struct kho_item item_aged(enum kho_condition condition, struct kho_version version,
                                 uint64_t born_ms)
{
    struct kho_item item = item_if("old", condition, version);
    aged_item_set(&item, (struct kho_version){version_counter_at(born_ms), 0});
    return item;
}

/* Expects a version above `previous` whose value was born at `born_ms`, or slightly later. */
static struct kho_version expect_aged(struct kho_result result, struct kho_version previous,
                                      uint64_t born_ms)
{
    const struct kho_version version = expect_applied(result);
    const uint64_t age_ms = (version.counter >> KHO_COUNTER_TIME_BITS) - born_ms;
    assert_true(version.counter > previous.counter);
    assert_in_range(aged_born_ms(version), born_ms, born_ms + 1000 + age_ms / 32768);
    return version;
}

/* An earlier release can have put a value under any even writer id, with any serial number. */
static void test_write_back_adds_no_age(void **state)
{
    (void)state;
    struct story *s = cas_begin(3, 1);
    struct kho_version version = {counter_in(s, 0) | AGED_CODE_MAX, AGED_WRITER - 3};
    expect_applied(write_item(s, 0, item_if("new", KHO_IF_NEWER, version)));
    for (unsigned touches = 0; touches < AGED_WRITERS + 4; touches++) {
        version =
            expect_applied(write_item(s, 0, item_if("new", KHO_IF_VERSION_KEEP_AGE, version)));
        assert_int_equal(aged_born_ms(version), version.counter >> KHO_COUNTER_TIME_BITS);
    }
    story_end(s);
}

/* An aged put gets a new version with the age of the old value, until the next ordinary put. */
static void test_aged(void **state)
{
    (void)state;
    struct story *s = cas_begin(3, 1);
    const uint64_t now_ms = counter_in(s, 0) >> KHO_COUNTER_TIME_BITS;
    struct kho_version version = expect_applied(write_item(s, 0, item_if_absent("new")));
    uint64_t born_ms = 0;
    for (uint64_t age_ms = 1; age_ms < 30 * KHO_YEAR_MS; age_ms *= 3) {
        born_ms = now_ms - age_ms;
        version = expect_aged(write_item(s, 0, item_aged(KHO_IF_VERSION, version, born_ms)),
                              version, born_ms);
    }
    expect_version(expect_get(s, 0, ALL_NODES, "old"), version);
    expect_changed(write_item(s, 0, item_aged(KHO_IF_ABSENT, no_version, born_ms)), version);

    for (unsigned touches = 1; touches < AGED_WRITERS; touches++)
        version = expect_aged(write_item(s, 0, item_if("old", KHO_IF_VERSION_KEEP_AGE, version)),
                              no_version, born_ms);
    version = expect_applied(write_item(s, 0, item_if("new", KHO_IF_VERSION, version)));
    assert_int_equal(aged_born_ms(version), version.counter >> KHO_COUNTER_TIME_BITS);

    /* A clock fault has put the key's version far ahead, which only an admin may exceed. */
    sim_client_restart_as(s->client, s->admin->crypto);
    version = (struct kho_version){counter_in(s, KHO_YEAR_MS), 4};
    expect_applied(write_item(s, 0, item_if("new", KHO_IF_NEWER, version)));
    expect_aged(write_item(s, 0, item_aged(KHO_IF_VERSION, version, now_ms)), version, now_ms);
    story_end(s);
}

/* If KHO_IF_ABSENT names a tombstone, a later delete makes it false. */
static void test_absent_since(void **state)
{
    (void)state;
    struct story *s = cas_begin(3, 1);
    struct kho_version first =
        expect_applied(write_item(s, 0, item_if(NULL, KHO_ALWAYS, no_version)));
    struct kho_version second =
        expect_applied(write_item(s, 0, item_if(NULL, KHO_ALWAYS, no_version)));
    expect_changed(write_item(s, 0, item_if("x", KHO_IF_ABSENT, first)), no_version);
    struct kho_version one =
        expect_applied(write_item(s, 0, item_if("one", KHO_IF_ABSENT, second)));
    expect_changed(write_item(s, 0, item_if("x", KHO_IF_ABSENT, one)), one);
    story_end(s);
}

/* Each record of a batch has its own condition and result, and equal keys keep their order. */
static void test_batch(void **state)
{
    enum { COUNT = 400 };
    static const char value[] = "a value that compresses well, so that it goes into a write block";
    static struct kho_item items[COUNT + 1];
    static char keys[COUNT][8];
    struct call_result first, second, got;
    (void)state;
    struct story *s = cas_begin(3, 1);
    for (unsigned i = 0; i <= COUNT; i++) {
        items[i] = item_if_absent(value);
        items[i].key = keys[i % COUNT];
        items[i].key_len = (size_t)snprintf(keys[i % COUNT], sizeof keys[0], "k%u", i % COUNT);
    }
    run_batch(s, CLIENT_PUT, "records", items, COUNT + 1, &first);
    expect_changed(first.results[COUNT], first.results[0].version);
    for (unsigned i = 0; i < COUNT; i++) {
        items[i].condition = KHO_IF_VERSION;
        items[i].version = expect_applied(first.results[i - i % 2]);
        items[i].expires_s = 1000 + i;
    }
    run_batch(s, CLIENT_PUT, "records", items, COUNT, &second);
    for (unsigned i = 0; i < COUNT; i++)
        items[i] = (struct kho_item){.key = items[i].key, .key_len = items[i].key_len};
    run_batch(s, CLIENT_GET, "records", items, COUNT, &got);
    for (unsigned i = 0; i < COUNT; i++) {
        assert_int_equal(second.results[i].status, i % 2 == 0 ? 0 : KHO_ECHANGED);
        expect_version(got.results[i].version, second.results[i].version);
        assert_int_equal(got.results[i].expires_s, i % 2 == 0 ? 1000 + i : 0);
        assert_memory_equal(got.results[i].value, value, sizeof value - 1);
    }
    call_result_fini(&first);
    call_result_fini(&second);
    call_result_fini(&got);
    story_flush(s);
    story_expect_verified(s);
    story_end(s);
}

/* An append generates its key, and a stat finds the record. */
static void test_append(void **state)
{
    struct call_result appended, found;
    struct kho_item item = {.value = "event", .value_len = 5, .expires_s = 77};
    (void)state;
    struct story *s = cas_begin(3, 1);
    run_batch(s, CLIENT_APPEND, "records", &item, 1, &appended);
    item = (struct kho_item){.key = appended.results[0].key, .key_len = 16};
    run_batch(s, CLIENT_STAT, "records", &item, 1, &found);
    expect_version(found.results[0].version, expect_applied(appended.results[0]));
    assert_int_equal(found.results[0].value_len, 5);
    assert_int_equal(found.results[0].expires_s, 77);
    call_result_fini(&appended);
    call_result_fini(&found);
    story_end(s);
}

static void expect_batch_refused(struct story *s, const char *collection, struct kho_item item,
                                 int status)
{
    struct call_result call;
    struct kho_item items[] = {item_of("plain"), item}, key = item_of(NULL);
    run_batch(s, CLIENT_PUT, collection, items, 2, &call);
    expect_result(call.results[0], status, KHO_NOT_APPLIED);
    expect_result(call.results[1], status, KHO_NOT_APPLIED);
    call_result_fini(&call);
    run_batch(s, CLIENT_GET, collection, &key, 1, &call);
    assert_int_equal(call.results[0].status, KHO_ENOTFOUND);
    call_result_fini(&call);
}

/* A batch that asks for what its collection cannot do writes nothing. */
static void test_wrong_collection(void **state)
{
    struct kho_item expiring = item_of("x");
    (void)state;
    expiring.expires_s = 1;
    struct story *s = cas_begin(3, 1);
    /* Turn expiry off in the client's own copy of the map. */
    ((uint8_t *)client_map(s->client->client)->collections)[92] = 0;
    expect_batch_refused(s, "records", expiring, KHO_ENOEXPIRY);
    expiring.condition = KHO_IF_NEWER;
    expiring.version.counter = 1;
    expect_applied(write_item(s, 0, expiring));
    story_end(s);
}

/* An item that makes no sense is rejected at submission. */
static void test_nonsense(void **state)
{
    static const struct {
        enum client_verb verb;
        struct kho_item item;
    } cases[] = {
        {CLIENT_PUT, {.condition = (enum kho_condition)5}},
        {CLIENT_PUT, {.condition = KHO_IF_VERSION}},
        {CLIENT_PUT, {.condition = KHO_IF_ABSENT, .version.counter = UINT64_MAX}},
        {CLIENT_PUT, {.version.counter = 1}},
        {CLIENT_PUT, {.condition = KHO_IF_NEWER, .version.counter = UINT64_MAX}},
        {CLIENT_APPEND, {.condition = KHO_IF_ABSENT}},
        {CLIENT_GET, {.condition = KHO_IF_ABSENT}},
        {CLIENT_DEL, {.expires_s = 1}},
    };
    (void)state;
    for (size_t i = 0; i < KHO_COUNT_OF(cases); i++) {
        struct kho_item item = cases[i].item;
        uint64_t bytes;
        item.key = "sixteen byte key";
        item.key_len = 16;
        assert_int_equal(items_check(cases[i].verb, "records", &item, 1, &bytes), -EINVAL);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_if_version_and_if_absent),
        cmocka_unit_test(test_no_read),
        cmocka_unit_test(test_if_newer),
        cmocka_unit_test(test_keep_age),
        cmocka_unit_test(test_write_back_adds_no_age),
        cmocka_unit_test(test_aged),
        cmocka_unit_test(test_absent_since),
        cmocka_unit_test(test_batch),
        cmocka_unit_test(test_append),
        cmocka_unit_test(test_wrong_collection),
        cmocka_unit_test(test_nonsense),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
