/* feed_fixture.h: a consumer that keeps a copy of a collection, for the tests of the feed. */
#ifndef KHO_TESTS_SCENARIO_RECORDS_FEED_FIXTURE_H
#define KHO_TESTS_SCENARIO_RECORDS_FEED_FIXTURE_H

#include "tests/scenario/lib/story.h"

#include "client/lib/feed/cursor.h"

enum { KEYS_MAX = 10000, DEADLINE_MS = 8000 };

/* A consumer and its copy of the keys "k0", "k1" and so on. */
struct consumer {
    struct story *story;
    struct sim_client *client;
    struct kho_feed *feed;
    struct kho_feed_cursor cursor;
    struct kho_feed_options options;
    bool caught_up;
    size_t page_count, page_bytes; /* of the latest page */
    unsigned changes;
    struct copy {
        struct version version;
        char value[8]; /* its start; empty if the key is deleted */
        unsigned deliveries;
        size_t len;
        struct kho_id hash;
    } keys[KEYS_MAX];
};

static inline struct cluster_options cas_options(void)
{
    struct cluster_options options = story_options();
    options.clients = 2;
    options.tombstone_ms = 1000;
    return options;
}

static inline struct story *begin(uint64_t seed)
{
    struct cluster_options options = cas_options();
    return story_begin(&options, seed);
}

/* Opens the consumer's feed again at its cursor, as after a restart of its process. */
static inline void resume(struct consumer *c, const char *collection)
{
    if (c->feed != NULL)
        client_feed_close(c->client->client, c->feed, sim_client_now(c->client));
    assert_int_equal(
        client_feed_open(c->client->client, collection, &c->cursor, c->options, &c->feed), 0);
}

/* The consumer uses the second client, which frees its feed. The caller frees the consumer. */
static inline struct consumer *consumer_at(struct story *s, struct cursor from)
{
    struct consumer *c = calloc(1, sizeof *c);
    assert_non_null(c);
    c->story = s;
    c->client = &s->cluster->clients[1];
    cursor_encode(&from, &c->cursor);
    resume(c, "records");
    return c;
}

static inline struct consumer *consumer(struct story *s)
{
    return consumer_at(s, (struct cursor){.parts = 1});
}

static inline void end(struct consumer *c)
{
    story_end(c->story);
    free(c);
}

/* Waits for a submitted call, and returns its status. */
static inline int finish(struct sim_client *client, struct call_result *call)
{
    assert_true(call_result_wait(call, client, 120 * SIM_S));
    int status = call->status;
    call_result_fini(call);
    return status;
}

static inline void apply(struct consumer *c, const struct kho_result *result)
{
    unsigned long number = strtoul((const char *)result->key + 1, NULL, 10);
    assert_in_range(number, 0, KEYS_MAX - 1);
    struct copy *copy = &c->keys[number];
    struct version version = {result->version.counter, result->version.writer};
    assert_true(version_compare(version, copy->version) >= 0);
    assert_int_equal(result->deleted || c->options.headers_only, result->value == NULL);
    *copy = (struct copy){
        .version = version, .deliveries = copy->deliveries + 1, .len = result->value_len};
    memcpy(copy->hash.bytes, result->hash, sizeof result->hash);
    if (result->value != NULL)
        memcpy(copy->value, result->value, kho_min(result->value_len, sizeof copy->value - 1));
    c->page_bytes += result->value_len;
    c->changes++;
}

/* Fetches and applies one page. Returns its status. */
static inline int any_page(struct consumer *c)
{
    struct call_result call = {0};
    assert_int_equal(submit_feed(&call, c->client, c->feed, DEADLINE_MS), 0);
    assert_true(call_result_wait(&call, c->client, 60 * SIM_S));
    c->page_count = call.count;
    c->page_bytes = 0;
    c->caught_up = call.list_done != 0;
    for (size_t i = 0; i < call.count; i++)
        apply(c, &call.results[i]);
    if (call.status == 0)
        c->cursor = call.feed_cursor;
    return finish(c->client, &call);
}

/* Like any_page(), but goes past the empty page with which a feed from the start begins. */
static inline int page(struct consumer *c)
{
    struct cursor cursor;
    assert_int_equal(cursor_decode(&c->cursor, &cursor), 0);
    int status = any_page(c);
    if (status != 0 || cursor.collection != 0 || cursor.from_now || c->caught_up)
        return status;
    assert_int_equal(c->page_count, 0);
    return any_page(c);
}

/* Fetches pages until the feed has caught up or fails. Returns the last status. */
static inline int catch_up(struct consumer *c)
{
    int status;
    do
        status = page(c);
    while (status == 0 && !c->caught_up);
    return status;
}

static inline void follow_ms(struct consumer *c, uint64_t ms)
{
    for (uint64_t until = c->story->sim.now_ns + ms * SIM_MS; c->story->sim.now_ns < until;)
        assert_int_equal(catch_up(c), 0);
}

/* Puts the keys from number `first` on in one call. Each value is `text`, padded to `len`. */
static inline void put_many(struct story *s, unsigned first, unsigned count, const char *text,
                            size_t len)
{
    struct kho_item *items = calloc(count, sizeof *items);
    char (*keys)[12] = calloc(count, sizeof *keys);
    char *value = calloc(1, len + 1);
    assert_true(items != NULL && keys != NULL && value != NULL);
    memcpy(value, text, strlen(text) + 1);
    for (unsigned i = 0; i < count; i++) {
        size_t key_len = (size_t)snprintf(keys[i], sizeof keys[i], "k%u", first + i);
        items[i] =
            (struct kho_item){.key = keys[i], .key_len = key_len, .value = value, .value_len = len};
    }
    struct call_result call = {0};
    story_await(s, &call, submit_records(&call, s->client, CLIENT_PUT, "records", items, count, 0));
    for (unsigned i = 0; i < count; i++)
        assert_int_equal(call.results[i].status, 0);
    call_result_fini(&call);
    free(value);
    free(keys);
    free(items);
}

static inline void expect_all(const struct consumer *c, unsigned first, unsigned count,
                              const char *value)
{
    for (unsigned i = first; i < first + count; i++)
        assert_string_equal(c->keys[i].value, value);
}

/* Returns the counter of a write that drew its ballot `ago_ms` ago. */
static inline uint64_t counter_ago(const struct story *s, uint64_t ago_ms)
{
    return version_counter_at(node_now(&s->nodes[0]).wall_ms - ago_ms);
}

static inline struct consumer *consumer_with(struct story *s, struct kho_feed_options options)
{
    struct consumer *c = consumer(s);
    c->options = options;
    resume(c, "records");
    return c;
}

/* Gives all nodes a map of the next epoch, with a watermark unless that is 0. If `loss` is set, the
 * map says that an admin has accepted a loss in "records". */
static inline void change_map(struct consumer *c, uint64_t watermark, bool loss)
{
    struct map map = *client_map(c->client->client);
    uint8_t *edited = raw_map_forge(&map, map.epoch, 0);
    if (loss)
        kho_store32(edited + (map.collections - map.bytes) + 88, (uint32_t)map.epoch + 1);
    map.bytes = edited;
    uint8_t *next = story_forge_map(c->story, &map, map.epoch + 1, watermark);
    for (unsigned n = 0; n < 3; n++)
        assert_int_equal(raw_map_push(&c->story->nodes[n], next, map.length), 0);
    free(next);
    free(edited);
}

#endif
