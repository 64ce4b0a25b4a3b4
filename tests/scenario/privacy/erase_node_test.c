/* erase_node_test.c: what a node signs for an erasure, and what the listing of a group reveals
 * (R14). The requests are hand-made, as an attacker's would be. */
#include "tests/scenario/cas/cas_story.h"
#include "tests/scenario/security/access_rig.h"

struct scene {
    struct story *s;
    struct fake_crypto tax;
    struct raw raw; /* of the service "tax" */
};

/* RECORDS has a separator. All keys share one partition, so that groups are mixed in it. */
static void scene_begin(struct scene *scene, uint32_t rights)
{
    struct cluster_options options = secured(KHO_SECURITY_ENFORCED);
    options.has_separator = options.has_features = true;
    options.partitions = 1;
    options.clients = 3;
    scene->s = story_begin(&options, 5);
    story_grant(scene->s, "tax", RECORDS, rights);
    story_run_ms(scene->s, 100);
    fake_crypto_init(&scene->tax, KHO_ROLE_SERVICE, "tax", 0);
    open_as(scene->s, &scene->raw, &scene->tax);
}

static void scene_end(struct scene *scene)
{
    raw_close(&scene->raw);
    story_end(scene->s);
}

static struct version delete_key(struct story *s, const char *key)
{
    assert_int_equal(story_write(s, s->client, CLIENT_DEL, key, NULL, NULL, 0).status, 0);
    story_flush(s);
    return story_probe(s, 0, key).version;
}

/* --- Statements ------------------------------------------------------------------------------- */

static struct message boundary_for(const struct story *s, const char *key, struct version tombstone)
{
    struct message m =
        erase_of((struct erasure_request){.kind = ERASURE_BOUNDARY, .collection = RECORDS});
    struct wire_probe_request at = locate(s, RECORDS, key);
    erasure_key_encode(&(struct erasure_key){at.partition, at.hash, tombstone, 0},
                       add_entry(&m, ERASURE_KEY_SIZE));
    return m;
}

/* Returns the statement that answers a request, and checks everything that binds it to that. */
static struct erasure_statement statement_for(struct scene *scene, const struct message *m)
{
    const struct crypto *crypto = &scene->tax.crypto;
    const struct node *node = &scene->s->nodes[0];
    const struct map *map = first_map(scene->s->cluster);
    struct erasure_statement statement;
    uint8_t subject[CRYPTO_DIGEST_SIZE];
    struct reply reply = ask(&scene->raw, m);
    assert_int_equal(reply.header.status, 0);
    assert_int_equal(reply.header.length, KHO_FRAME_HEADER + ERASURE_RESPONSE_SIZE);
    assert_int_equal(erasure_statement_verify(crypto, reply.body, &statement), 0);
    assert_int_equal(erasure_subject(crypto, m->body, m->len, subject), 0);
    assert_memory_equal(statement.subject, subject, sizeof subject);
    assert_memory_equal(statement.node_key, node->crypto->node_key, CRYPTO_NODE_KEY_SIZE);
    assert_true(kho_id_equal(&statement.incarnation, &node->incarnation));
    assert_true(statement.kind == m->body[0] && statement.epoch == map->epoch &&
                statement.map_tag == map_signature_tag(map));
    return statement;
}

/* A node signs a boundary only for deleted keys, and its progress then reaches that boundary. */
static void a_node_signs_what_is_true(void **state)
{
    struct scene scene;
    (void)state;
    scene_begin(&scene, KHO_RIGHT_ERASE);
    struct message progress = erase_of((struct erasure_request){
        .kind = ERASURE_PROGRESS, .collection = RECORDS, .challenge = {7}});
    story_put(scene.s, "k", "secret");
    story_flush(scene.s);
    struct message m = boundary_for(scene.s, "k", story_probe(scene.s, 0, "k").version);
    assert_int_equal(ask(&scene.raw, &m).header.status, KHO_ENOTDELETED);
    assert_int_equal(statement_for(&scene, &progress).generation, 0);
    m = boundary_for(scene.s, "k", delete_key(scene.s, "k"));
    struct erasure_statement boundary = statement_for(&scene, &m);
    assert_true(boundary.generation == 1 && boundary.due_ms != 0);
    assert_true(statement_for(&scene, &progress).segment < boundary.segment);
    story_run_ms(scene.s, 5000);
    struct erasure_statement done = statement_for(&scene, &progress);
    assert_true(done.generation == 1 && done.segment >= boundary.segment && done.due_ms == 0);
    kho_store32(m.body + ERASURE_REQUEST_SIZE, 1); /* a partition that does not exist */
    assert_int_equal(ask(&scene.raw, &m).header.status, KHO_EMALFORMED);
    scene_end(&scene);
}

/* --- Groups ----------------------------------------------------------------------------------- */

/* Checks an entry of the group "ann", and returns it. */
static struct wire_list_entry check_entry(const uint8_t *at)
{
    struct wire_list_entry entry;
    struct record record = {0};
    wire_list_entry_decode(at, &entry);
    assert_true(record_decode_header(at + WIRE_LIST_ENTRY, entry.record_len, &record) > 0);
    assert_int_equal(entry.record_len, record_prefix_size(&record));
    assert_true(kho_id_is_zero(&record.hash));
    assert_memory_equal(record.key, "ann", 3);
    assert_true(record.key_len == 3 || record.key[3] == '/');
    assert_int_equal(entry.state == WIRE_TOMBSTONE, record.key[record.key_len - 1] == 'x');
    return entry;
}

/* Checks a page, and returns the number of its entries. The request gets the next cursor. */
static uint32_t check_page(struct scene *scene, struct message *m, bool *ret_done)
{
    struct wire_list_header header;
    struct wire_list_entry entry = {0};
    struct reply reply;
    uint32_t count = 0;
    post(&scene->raw, m);
    do {
        reply = next_frame(&scene->raw);
        assert_int_equal(reply.header.status, 0);
        const uint8_t *at = reply.body + WIRE_LIST_HEADER;
        for (uint32_t i = 0; i < reply.header.count; i++, count++) {
            entry = check_entry(at);
            at += WIRE_LIST_ENTRY + entry.record_len;
        }
    } while ((reply.header.flags & KHO_FRAME_MORE) != 0);
    /* The cursor reveals only a fingerprint that the page has shown. */
    wire_list_header_decode(reply.body, &header);
    assert_int_equal(header.next_fingerprint.high, header.done ? 0 : entry.fingerprint.high);
    kho_store32(m->body + 4, header.next_partition);
    m->body[12] = header.next_fingerprint.low;
    kho_store64(m->body + 16, header.next_fingerprint.high);
    *ret_done = header.done;
    return count;
}

/* Returns a key of another group that lies in the same range of fingerprints as "ann". */
static const char *neighbour_key(const struct story *s)
{
    static char key[24];
    uint64_t range = locate(s, RECORDS, "ann").hash.high & KHO_GROUP_MASK;
    unsigned number = 0;
    do
        snprintf(key, sizeof key, "ann%u/a", number++);
    while ((locate(s, RECORDS, key).hash.high & KHO_GROUP_MASK) != range);
    return key;
}

static void check_group(uint32_t right)
{
    static const char *const keys[] = {"ann", "ann/a", "ann/b", "ann/x", "anna/a", "an/n", "bob/a"};
    struct scene scene;
    scene_begin(&scene, right);
    story_fill(scene.s, "other", 100);
    story_put(scene.s, neighbour_key(scene.s), "secret");
    for (size_t i = 0; i < KHO_COUNT_OF(keys); i++)
        story_put(scene.s, keys[i], "secret");
    delete_key(scene.s, "ann/x");
    for (uint32_t limit = 0; limit < 4; limit++) {
        struct message m = group_of(scene.s, RECORDS, "ann", limit);
        uint32_t count = 0;
        for (bool done = false; !done;)
            count += check_page(&scene, &m, &done);
        assert_int_equal(count, 4);
    }
    struct message m = group_of(scene.s, RECORDS, "ann/a", 0);
    assert_int_equal(ask(&scene.raw, &m).header.status, KHO_EMALFORMED);
    m = group_of(scene.s, RECORDS, "", 0);
    struct reply reply = ask(&scene.raw, &m);
    assert_true(reply.header.status == 0 && reply.header.count == 0);
    const char *others[] = {neighbour_key(scene.s), "anna/a", "an/n", "bob/a"};
    for (size_t i = 0; i < KHO_COUNT_OF(others); i++) {
        m = group_of(scene.s, RECORDS, "ann", 1);
        kho_store64(m.body + 16, locate(scene.s, RECORDS, others[i]).hash.high);
        for (bool done = false; !done;)
            (void)check_page(&scene, &m, &done);
    }
    scene_end(&scene);
}

/* A listing has the group's keys and nothing else, with any page size, and even if its cursor
 * points at another group's key. An empty name does not stand for all groups. */
static void a_group_reveals_only_its_keys(void **state)
{
    (void)state;
    check_group(KHO_RIGHT_ERASE);
    check_group(KHO_RIGHT_GROUP);
}

/* A record that cannot be read may belong to the group. The listing says so, but not which it is.
 */
static void an_unreadable_record_is_reported(void **state)
{
    static const uint8_t nothing[WIRE_LIST_ENTRY] = {[25] = WIRE_VALUE_UNKNOWN};
    struct scene scene;
    (void)state;
    scene_begin(&scene, KHO_RIGHT_ERASE);
    const char *key = neighbour_key(scene.s);
    story_put(scene.s, key, "value");
    story_flush(scene.s);
    corrupt_record(scene.s, key);
    struct message m = group_of(scene.s, RECORDS, "ann", 0);
    for (int known = 0; known < 2; known++) {
        struct reply reply = ask(&scene.raw, &m);
        assert_int_equal(reply.header.count, 1);
        assert_memory_equal(reply.body + WIRE_LIST_HEADER, nothing, sizeof nothing);
    }
    scene_end(&scene);
}

/* A boundary is logged with its key, and a listing as one range. Progress reveals nothing. */
static void the_requests_are_audited(void **state)
{
    struct scene scene;
    (void)state;
    scene_begin(&scene, KHO_RIGHT_ERASE);
    const struct message requests[] = {
        erase_of((struct erasure_request){.kind = ERASURE_PROGRESS, .collection = RECORDS}),
        group_of(scene.s, RECORDS, "k", 0), boundary_for(scene.s, "k", delete_key(scene.s, "k"))};
    for (uint64_t i = 0; i < KHO_COUNT_OF(requests); i++) {
        uint64_t before = first_stat(scene.s, STAT_audit_entries);
        assert_int_equal(ask(&scene.raw, &requests[i]).header.status, 0);
        assert_int_equal(first_stat(scene.s, STAT_audit_entries), before + i);
    }
    scene_end(&scene);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_node_signs_what_is_true),
        cmocka_unit_test(a_group_reveals_only_its_keys),
        cmocka_unit_test(an_unreadable_record_is_reported),
        cmocka_unit_test(the_requests_are_audited),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
