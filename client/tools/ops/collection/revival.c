/* revival.c: see revival.h.
 *
 * An entry has only the hash of its key, so the check lists the incoming collection. It keeps the
 * records under erased keys in memory, and looks them up in the owner's collection. A record
 * that cannot be read fails the check. */
#include "client/tools/ops/collection/revival.h"

#include "client/tools/ops/base/escape.h"
#include "client/tools/ops/base/memory.h"
#include "client/tools/ops/base/text.h"
#include "client/tools/ops/identity/identity.h"
#include "client/tools/ops/policy/policy.h"
#include "client/tools/ops/transfer/key_set.h"

/* What the owner's collection has under a key. */
enum own_record { OWN_NONE, OWN_OTHER_VALUE, OWN_SAME_VALUE };

/* An incoming record under an erased key. */
struct candidate {
    const void *key; /* owned */
    size_t key_len;
    struct kho_version version;
    uint8_t hash[16];
    enum own_record own;
};

struct search {
    struct ledger erased;         /* the entries of the owner, which is a data set */
    char owner[KHO_NAME_MAX + 1]; /* its collection, which may be in the trash; else "" */
    bool owner_in_use;
    bool objects; /* the collections hold objects */
    struct candidate *candidates;
    size_t count;
    struct key_set indexes; /* of the candidates */
};

static bool is_candidate(const void *arg, const struct kho_result *record)
{
    const struct search *search = arg;
    return ledger_has_key(&search->erased, record, search->objects);
}

static void candidate_visit(void *arg, const struct kho_result *record)
{
    struct search *search = arg;
    key_set_insert(&search->indexes, record->key, record->key_len)->number = search->count;
    struct candidate *candidate = ARRAY_PUSH(search->candidates, search->count);
    *candidate = (struct candidate){.key = ops_copy(record->key, record->key_len),
                                    .key_len = record->key_len,
                                    .version = record->version,
                                    .own = OWN_NONE};
    memcpy(candidate->hash, record->hash, sizeof candidate->hash);
}

static void own_record_visit(void *arg, const struct kho_result *record)
{
    struct search *search = arg;
    const uint64_t index = key_set_insert(&search->indexes, record->key, record->key_len)->number;
    KHO_ASSERT(index < search->count);
    struct candidate *candidate = &search->candidates[index];

    /* The erasure would remove a record that is older, and with it the new registration. */
    if (ledger_suppresses(&search->erased, record->key, record->key_len, candidate->version)) {
        if (!ledger_suppresses(&search->erased, record->key, record->key_len, record->version))
            candidate->own = OWN_OTHER_VALUE;
        return;
    }

    /* The heads of two equal objects differ, because they name their chunks. */
    bool same = search->objects || memcmp(candidate->hash, record->hash, sizeof record->hash) == 0;
    candidate->own = same ? OWN_SAME_VALUE : OWN_OTHER_VALUE;
}

/* Sets `own` in all candidates, of which there is at least one. */
static int look_up_own_records(struct search *search, struct connection *connection)
{
    struct kho_item *items = abort_if_null(calloc(search->count, sizeof *items));
    for (size_t i = 0; i < search->count; i++)
        items[i] = (struct kho_item){.key = search->candidates[i].key,
                                     .key_len = search->candidates[i].key_len};

    const struct walk walk = {.visit = own_record_visit, .arg = search};
    int rc = walk_keys(walk, connection, search->owner, items, search->count);
    free(items);
    return rc;
}

/* Finds the data set's collection in use, or else the one that was last dropped. */
static void find_owner(struct search *search, struct connection *connection, uint64_t dataset)
{
    struct kho_cluster_info info = {0};
    (void)kho_cluster(connection->client, &info);
    const struct kho_collection_info *current =
        identity_current(info.collections, info.collection_count, dataset);

    const struct kho_map map = policy_map(connection);
    struct kho_map_collection dropped = {};
    (void)identity_last_dropped(&map, dataset, &dropped);

    search->owner_in_use = current != NULL;
    snprintf(search->owner, sizeof search->owner, "%s",
             current != NULL ? current->name : dropped.name);
}

static int find_candidates(struct search *search, struct connection *connection,
                           const struct rename *rename, struct ops_error *error)
{
    const struct walk walk = {.visit = candidate_visit,
                              .arg = search,
                              .selects = is_candidate,
                              .selects_arg = search,
                              .observer = rename->observer};
    int rc = walk_list_in_lanes(walk, connection, rename->from);
    if (rc != 0)
        return ops_fail(error, rc, "cannot list '%s': %s", rename->from, ops_strerror(rc));

    rc =
        search->count > 0 && search->owner[0] != '\0' ? look_up_own_records(search, connection) : 0;
    if (rc != 0)
        return ops_fail(error, rc, "cannot read '%s': %s", search->owner, ops_strerror(rc));
    return 0;
}

/* Lists the keys that a refusal is about, and returns their number. */
static size_t name_candidates(const struct search *search, enum own_record own,
                              const struct rename *rename)
{
    struct key_text text;
    size_t count = 0;
    for (size_t i = 0; i < search->count; i++) {
        const struct candidate *one = &search->candidates[i];
        if (one->own == own)
            ops_list(rename->observer, "erased key: %s", key_escape(one->key, one->key_len, &text));
        count += one->own == own;
    }
    return count;
}

static int judge_candidates(const struct search *search, const struct rename *rename,
                            struct ops_error *question, struct ops_error *error)
{
    struct small_text text;
    size_t count = name_candidates(search, OWN_NONE, rename);
    if (count > 0) {
        ops_fail(question, OPS_EUSAGE,
                 "'%s' would bring back %s %s%s erased under the name '%s'; choose another name",
                 rename->from, human_count(count, &text), search->objects ? "object" : "record",
                 count == 1 ? " that was" : "s that were", rename->to);
        if (search->owner_in_use)
            ops_detail(question, "to keep a new registration, first store it in '%s' too",
                       search->owner);
        else
            ops_detail(
                question,
                "to keep a new registration, delete it, and store it again after the rename");
    }

    /* These cannot be erased, because the entry would also suppress the new registration. No
     * option overrides the refusal, because a script would pass it without knowing the values. */
    count = name_candidates(search, OWN_OTHER_VALUE, rename);
    if (count > 0)
        return ops_fail(
            error, OPS_EUSAGE,
            "'%s' has other values for %s key%s that '%s' has erased and stored again, and "
            "those may be the erased values; check the names, and if they are right, copy "
            "these records again unchanged, or delete them from '%s', and store any converted "
            "values after the rename",
            rename->from, human_count(count, &text), plural(count), search->owner, rename->from);
    return 0;
}

int revival_check(struct connection *connection, const struct rename *rename, uint64_t owner,
                  struct ledger *ledger, struct ops_error *question, struct ops_error *error)
{
    const struct kho_collection_info *from = connection_collection(connection, rename->from);
    if (from == NULL)
        return ops_no_collection(error, rename->from);

    struct search search = {.objects = from->objects};
    find_owner(&search, connection, owner);
    int rc = ledger_load(&search.erased, connection, owner, error);
    if (rc == 0 && search.erased.count > 0)
        rc = find_candidates(&search, connection, rename, error);
    if (rc == 0)
        rc = judge_candidates(&search, rename, question, error);

    for (size_t i = 0; i < search.count; i++) {
        const struct candidate *one = &search.candidates[i];
        if (rc == 0 && one->own == OWN_NONE)
            ledger_add_above(ledger, one->key, one->key_len, one->version, search.objects);
        free((void *)one->key);
    }

    free(search.candidates);
    key_set_fini(&search.indexes);
    ledger_fini(&search.erased);
    return rc;
}
