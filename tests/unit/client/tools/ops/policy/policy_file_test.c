/* policy_file_test.c: tests that all that the map says about a collection or about access survives
 * `kho policy export` and `kho policy apply`.
 *
 * The test knows no list of fields. It changes each byte of a map in turn, so it fails if a field
 * is added to the map but not to the policy file. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include "client/admin/security/policy_edit.h"
#include "client/tools/cli/security/policy_file.h"

_Static_assert(MAP_SECURITY_HEADER == 16, "add a new list of the map to POLICY below");

#define POLICY                                                                                     \
    "# The policy of a kho cluster; see 'kho help policy apply'. Times are in UTC.\n"              \
    "\n[cluster]\n"                                                                                \
    "auditor = bcd\n"                                                                              \
    "limit = bcd ops=5000 bytes=20M\n"                                                             \
    "revoke = 00112233445566778899aabbccddeeff00112233445566778899aabbccddeeff until=2031-05-06\n" \
    "\n[collection bcde]\n"                                                                        \
    "audit = off\n"                                                                                \
    "compression = zstd\n"                                                                         \
    "expiry = on\n"                                                                                \
    "keep-deletes = 7d\n"                                                                          \
    "locked-for = 3y\n"                                                                            \
    "objects = on\n"                                                                               \
    "quota = 20G\n"                                                                                \
    "replicas = 2\n"                                                                               \
    "retention = 5y\n"                                                                             \
    "separator = %3B\n"                                                                            \
    "grant = bcd purpose=;a=b# rights=read,write until=2030-12-31T18:00:00Z\n"                     \
    "\n[end]\n"

enum { MAP_MAX = 2048 };
struct encoded {
    uint8_t bytes[MAP_MAX];
    size_t len;
};

static struct map_update_parts draft;

/* Makes `draft` a signed map without a policy. */
static void draft_reset(void)
{
    static const uint16_t table[] = {0, 1, 2};
    static const uint32_t since[] = {1, 1, 1};
    static uint8_t entries[5][MAP_GRANT];
    for (uint8_t i = 0; i < 3; i++)
        draft.nodes[i] = (struct map_node){.name = {(char)('a' + i)},
                                           .incarnation = {{1, i}},
                                           .address = "h",
                                           .port = 1,
                                           .shards = 1,
                                           .state = MAP_NODE_UP};
    draft.entries = (struct signing_entries){entries[0], entries[1], entries[2], entries[3], NULL};
    draft.parts = (struct map_parts){.cluster = {{1}},
                                     .epoch = 2,
                                     .partitions = 1,
                                     .replicas = 3,
                                     .width = 3,
                                     .node_count = 3,
                                     .nodes = draft.nodes,
                                     .collections = draft.collections,
                                     .table = table,
                                     .since = since,
                                     .security = {.level = KHO_SECURITY_ENFORCED,
                                                  .chain_len = 1,
                                                  .signature_len = 1,
                                                  .grants = entries[0],
                                                  .limits = entries[1],
                                                  .revocations = entries[2],
                                                  .auditors = entries[3],
                                                  .chain = entries[4]}};
}

static struct encoded draft_encode(void)
{
    struct encoded map = {.len = map_size(&draft.parts)};
    draft.parts.last_id = 0;
    map_encode(&draft.parts, map.bytes);
    return map;
}

/* Returns the map that results from applying a file to an empty cluster. */
static struct encoded apply(char *text)
{
    struct policy_file file;
    struct ops_error error;
    struct map map;
    FILE *in = fmemopen(text, strlen(text), "r");
    if (policy_file_read(&file, in, "file", &error) != 0)
        fail_msg("%s\n%s", error.message, text);
    fclose(in);
    draft_reset();
    draft.before = &map;
    struct encoded empty = draft_encode();
    assert_int_equal(map_decode(empty.bytes, empty.len, &map), 0);
    assert_int_equal(policy_edit(&map, &file.policy, &draft), 0);
    policy_file_fini(&file);

    /* A data set follows from its name, so a changed name would change two fields. */
    for (uint32_t i = 0; i < draft.parts.collection_count; i++)
        draft.collections[i].dataset = 1;
    return draft_encode();
}

static void export(const struct encoded *map, char ret_text[MAP_MAX])
{
    struct kho_policy policy;
    FILE *out = fmemopen(ret_text, MAP_MAX, "w");
    assert_int_equal(policy_from_map(map->bytes, map->len, &policy), 0);
    policy_file_write(out, &policy);
    fclose(out);
    policy_fini(&policy);
}

/* Changes one byte. Returns false if the map is then invalid. Otherwise the result is encoded
 * again, which undoes the change if no field has that byte. */
static bool mutate(struct encoded *map, size_t offset)
{
    struct map view;
    map->bytes[offset] ^= 1;
    memcpy(map->bytes + 32, map_hash(map->bytes, map->len).bytes, 16);
    if (map_decode(map->bytes, map->len, &view) != 0)
        return false;
    /* An unknown right comes with an unknown feature, because of which an export is refused. */
    struct kho_grant grant;
    map_grant(&view.security, 0, &grant);
    if ((grant.rights & ~KHO_RIGHTS_ALL) != 0)
        return false;
    draft_reset();
    draft.parts.collection_count = 1;
    draft.parts.security = view.security;
    map_collection(&view, 0, &draft.collections[0]);
    *map = draft_encode();
    return true;
}

static void check_survives(struct encoded map, size_t offset, const char *part, size_t part_offset)
{
    char text[MAP_MAX];
    if (!mutate(&map, offset))
        return;
    export(&map, text);
    struct encoded copy = apply(text);
    if (copy.len != map.len || memcmp(copy.bytes, map.bytes, map.len) != 0)
        fail_msg("byte %zu of the %s is lost in:\n%s", part_offset, part, text);
}

/* Returns true for the bytes of a collection that record its history, which no admin decides. */
static bool is_history(size_t offset)
{
    static const struct {
        size_t offset, len;
    } fields[] = {
        {64, 4},  /* id */
        {72, 8},  /* since */
        {88, 4},  /* loss_epoch */
        {94, 1},  /* withdrawn */
        {104, 8}, /* dataset */
        {112, 4}, /* trashed_s */
        {120, 2}, /* kind and state */
        {122, 5}, /* inherited, was_mirrored, fenced, quarantined and pinned */
    };
    for (size_t i = 0; i < KHO_COUNT_OF(fields); i++)
        if (offset >= fields[i].offset && offset < fields[i].offset + fields[i].len)
            return true;
    return false;
}

static void export_repeats_the_file(void **state)
{
    char text[MAP_MAX];
    (void)state;
    struct encoded map = apply((char[]){POLICY});
    export(&map, text);
    assert_string_equal(text, POLICY);
}

static void every_field_survives(void **state)
{
    struct encoded map = apply((char[]){POLICY});
    struct map view;
    (void)state;
    assert_int_equal(map_decode(map.bytes, map.len, &view), 0);
    for (size_t i = 0; i < KHO_MAP_COLLECTION; i++)
        if (!is_history(i))
            check_survives(map, (size_t)(view.collections - map.bytes) + i, "collection", i);
    const uint8_t *start = view.security.grants - MAP_SECURITY_HEADER;
    const uint8_t *grant_id = view.security.grants + 80; /* the file names the collection instead */
    for (const uint8_t *at = start; at < view.security.chain; at++)
        if (at < grant_id || at >= grant_id + 4)
            check_survives(map, (size_t)(at - map.bytes), "security section", (size_t)(at - start));
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(export_repeats_the_file),
                                       cmocka_unit_test(every_field_survives)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
