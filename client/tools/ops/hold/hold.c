/* hold.c: see hold.h.
 *
 * Adding a hold finds the named records, creates a FILLING collection, copies the records and
 * seals the collection. A sealed copy never changes, so keys that are added to a case later get
 * another copy.
 *
 * Until the copy is sealed, its records can be deleted in the source, or expire there. A record
 * that was copied first stays in the hold. If a named record is gone before it is copied, the call
 * fails, so that no hold silently lacks one.
 *
 * An erasure ignores a copy that is not sealed. The call therefore reads the ledger after the seal,
 * and deletes a copy that has an erased record. An erasure whose entries come later finds the hold
 * (R14.7, and the model `erasure-hold`). The ledger is read before the seal too, so that a kill
 * leaves no such hold unless the entries fall between the two readings. An incomplete copy is never
 * continued, because its records may have been erased since. */
#include "client/tools/ops/hold/hold.h"

#include <stdlib.h>

#include <internal/base/mutation.h>

#include "client/tools/ops/base/escape.h"
#include "client/tools/ops/base/key_form.h"
#include "client/tools/ops/base/memory.h"
#include "client/tools/ops/cluster/audit_pacer.h"
#include "client/tools/ops/cluster/collection.h"
#include "client/tools/ops/cluster/topology.h"
#include "client/tools/ops/copy/copy.h"
#include "client/tools/ops/copy/pages.h"
#include "client/tools/ops/erasure/ledger.h"
#include "client/tools/ops/erasure/receipt_call.h"
#include "client/tools/ops/repair/room.h"
#include "client/tools/ops/transfer/csv_layout.h"

enum { BATCH_KEYS = 256, BATCH_BYTES = 8 << 20, GROUP_PAGE = 1024 };

struct found_key {
    void *key;
    size_t key_len, value_len;
};

struct adding {
    struct remote *remote;
    const struct hold_options *options;
    struct kho_collection_info source;
    struct found_key *found; /* the keys of the named records and groups */
    size_t found_count;
    struct audit_pacer pacer;
    struct ledger_mark mark;
    struct ledger seen;   /* the entries that have been read */
    struct ledger unseen; /* those that the latest reading has added */
    struct hold_result result;
    struct ops_error *error;
};

/* Like remote_call(), but repeats the request after a transient failure. */
static int call_patiently(struct remote *remote, struct kho_request request,
                          struct kho_completion *ret_completion)
{
    unsigned failures = 0;
    int rc;
    while ((rc = remote_call(remote, request, ret_completion)) != 0 && copy_retry(rc, &failures))
        kho_completions_release(ret_completion, 1);
    return rc;
}

/* --- Finding the named records ---------------------------------------------------------------- */

static void found_add(struct adding *adding, const struct kho_result *record)
{
    *ARRAY_PUSH(adding->found, adding->found_count) = (struct found_key){
        ops_copy(record->key, record->key_len), record->key_len, record->value_len};
}

static int found_compare(const void *left, const void *right)
{
    const struct found_key *a = left, *b = right;
    if (a->key_len != b->key_len)
        return a->key_len < b->key_len ? -1 : 1;
    return memcmp(a->key, b->key, a->key_len);
}

/* Adds the record of a key, or those of its group, to adding->found. Returns 1 if there are any, 0
 * if there are none, or an error. */
static int find_key(struct adding *adding, const void *key, size_t key_len, bool groups)
{
    const struct kho_item item = {.key = key, .key_len = key_len};
    bool done = false;
    size_t before = adding->found_count;
    struct kho_request request = {.operation = groups ? KHO_OP_LIST_GROUP : KHO_OP_STAT,
                                  .collection = adding->options->collection,
                                  .items = &item,
                                  .count = groups ? GROUP_PAGE : 1};

    int rc = 0;
    while (rc == 0 && !done) {
        struct kho_completion page;
        rc = call_patiently(adding->remote, request, &page);

        /* Only the heads of objects are noted, because write_objects() follows them to their
         * chunks. */
        for (size_t i = 0; rc == 0 && i < page.count; i++)
            if (!adding->source.objects ||
                object_key_is_head(page.records[i].key, page.records[i].key_len))
                found_add(adding, &page.records[i]);
        done = !groups || page.done;
        request.cursor = page.next;
        kho_completions_release(&page, 1);
    }

    return rc == 0 || rc == KHO_ENOTFOUND ? adding->found_count > before : rc;
}

/* Like find_key() for the 16 bytes of a UUID, if `item` is its text. */
static int find_uuid(struct adding *adding, const struct kho_item *item)
{
    uint8_t uuid[UUID_SIZE];
    int separator = adding->options->groups ? adding->source.separator : -1;
    if (!adding->options->uuids)
        return 0;

    if (key_binary_form(item->key, item->key_len, separator, uuid))
        return find_key(adding, uuid, sizeof uuid, adding->options->groups);
    if (key_stray_form(item->key, item->key_len, separator, uuid))
        return find_key(adding, uuid, sizeof uuid, false);
    return 0;
}

static int find_named(struct adding *adding)
{
    const struct hold_options *options = adding->options;
    for (size_t i = 0; i < options->key_count; i++) {
        const struct kho_item *item = &options->keys[i];
        struct key_text text;

        /* A key that looks like a UUID may be stored as text or as 16 bytes, so both forms are
         * held. */
        int as_text = find_key(adding, item->key, item->key_len, options->groups);
        int as_uuid = as_text < 0 ? as_text : find_uuid(adding, item);
        if (as_uuid < 0)
            return ops_fail(adding->error, as_uuid, "no hold was added: cannot read '%s': %s",
                            options->collection, remote_strerror(adding->remote, as_uuid));

        if (as_text + as_uuid == 0)
            return ops_fail(
                adding->error, KHO_ENOTFOUND,
                "no hold was added, because '%s' has no record %s '%s'; check the key%s",
                options->collection, options->groups ? "in the group of" : "with the key",
                bytes_escape(item->key, item->key_len, &text),
                !options->groups && adding->source.separator >= 0 ? ", or add --group" : "");
    }
    return 0;
}

/* --- Copying ---------------------------------------------------------------------------------- */

/* Writes the records to the copy. It omits deletions, so that a hold has no tombstones. */
static int write_records(struct adding *adding, const struct kho_completion *read, double read_s)
{
    struct hold_result *result = &adding->result;
    struct kho_result *records = abort_if_null(malloc((read->count + 1) * sizeof *records));
    struct copy copy = {
        .remote = adding->remote, .collection = result->copy, .records = records, .read_s = read_s};
    for (size_t i = 0; i < read->count; i++) {
        if (read->records[i].deleted)
            continue;
        records[copy.count++] = read->records[i];
        result->bytes += read->records[i].value_len;
    }

    (void)audit_pacer_await(&adding->pacer, copy.count, adding->remote->connection,
                            adding->options->observer, NULL);

    unsigned failures = 0;
    int rc;
    do {
        copy_start(&copy);
        rc = copy_wait(&copy);
    } while (rc != 0 && copy_retry(rc, &failures));
    free(records);

    result->records += copy.count;
    ops_progress(
        adding->options->observer,
        &(struct ops_progress){.what = "hold", .records = result->records, .bytes = result->bytes});
    return rc;
}

/* Writes the objects whose heads are in `heads`. Returns KHO_ENOTFOUND if one has been deleted. */
static int write_objects(struct adding *adding, const struct page *heads)
{
    struct follower follower = {.remote = adding->remote,
                                .collection = adding->options->collection,
                                .separator = adding->source.separator,
                                .observer = adding->options->observer};
    unsigned failures = 0;
    int rc = 0;

    follower_add(&follower, heads);
    while (!follower_is_idle(&follower) && (rc == 0 || copy_retry(rc, &failures))) {
        struct page page;
        if ((rc = follower_next(&follower, -1, &page)) <= 0)
            continue;

        failures = 0;
        rc = write_records(adding, &page.completion, page.requested_s);
        for (size_t i = 0; i < page.completion.count; i++)
            rc = page.completion.records[i].deleted ? KHO_ENOTFOUND : rc;
        kho_completions_release(&page.completion, 1);

        /* write_records() has already retried, so the loop's condition must retry only reads. */
        if (rc != 0)
            break;
    }

    follower_fini(&follower);
    return rc;
}

static int copy_found(struct adding *adding)
{
    struct kho_item items[BATCH_KEYS];
    int rc = 0;

    /* Sorting makes duplicate keys adjacent. */
    qsort(adding->found, adding->found_count, sizeof *adding->found, found_compare);
    for (size_t at = 0; rc == 0 && at < adding->found_count;) {
        struct kho_request request = {
            .operation = KHO_OP_GET, .collection = adding->options->collection, .items = items};
        for (size_t bytes = 0;
             at < adding->found_count && request.count < BATCH_KEYS && bytes < BATCH_BYTES; at++) {
            const struct found_key *found = &adding->found[at];
            if (at + 1 < adding->found_count && found_compare(found, found + 1) == 0)
                continue; /* it was named twice */
            items[request.count++] =
                (struct kho_item){.key = found->key, .key_len = found->key_len};
            bytes += found->value_len;
        }

        struct page read = {.requested_s = copy_now_s()};
        rc = call_patiently(adding->remote, request, &read.completion);
        if (rc == 0)
            rc = adding->source.objects ? write_objects(adding, &read)
                                        : write_records(adding, &read.completion, read.requested_s);
        kho_completions_release(&read.completion, 1);
    }
    return rc;
}

/* Copies the first round of the source's feed, which has every record from before its start. */
static int copy_all(struct adding *adding)
{
    struct pages pages;
    unsigned failures = 0;
    bool done = false;
    int rc = 0;

    pages_init(&pages, adding->remote, &adding->source, &(struct kho_feed_cursor){0});
    pages.joined_max = topology_bulk_records(adding->remote->connection->client);
    pages.follower.observer = adding->options->observer;

    while (!done && (rc >= 0 || copy_retry(rc, &failures))) {
        struct page page;
        if ((rc = pages_next(&pages, -1, &page)) <= 0)
            continue;

        failures = 0;
        rc = write_records(adding, &page.completion, page.requested_s);

        /* A failed write ends the loop, because a retry here would continue with the next page. */
        done = rc != 0 || page.completion.done;
        kho_completions_release(&page.completion, 1);
    }

    pages_fini(&pages);
    return rc;
}

/* --- Changing the map ------------------------------------------------------------------------- */

/* Fetches the newest map. It first runs the event loop, whose time is stale after a long copy. */
static struct connection *refreshed(struct remote *remote, struct kho_cluster_info *ret_info)
{
    uv_run(&remote->connection->loop, UV_RUN_NOWAIT);
    connection_refresh(remote->connection);
    *ret_info = (struct kho_cluster_info){0};
    (void)kho_cluster(remote->connection->client, ret_info);
    return remote->connection;
}

static int state_set(struct connection *connection, const char *name,
                     enum kho_collection_state state)
{
    const struct kho_collection_info settings = {.name = name, .state = (uint8_t)state};
    return collection_set(connection, &settings, KHO_SET_STATE, NULL);
}

/* Creates the copy. Its tag is the start of the cluster's id and a random number. The name thus
 * differs from those of restored and mirrored holds, and shows which cluster has made it. */
static int create_copy(struct adding *adding, const char *prefix)
{
    struct kho_cluster_info info;
    struct connection *connection = refreshed(adding->remote, &info);
    snprintf(adding->result.copy, sizeof adding->result.copy, "%.48s%08x", prefix,
             (uint32_t)remote_random_id());

    const struct kho_collection_info settings = {.name = adding->result.copy,
                                                 .replicas = adding->source.replicas,
                                                 .separator = adding->source.separator,
                                                 .objects = adding->source.objects,
                                                 .keep_deletes_s = adding->source.keep_deletes_s,
                                                 .compression = adding->source.compression,
                                                 .kind = KHO_COLLECTION_HOLD,
                                                 .state = KHO_COLLECTION_FILLING,
                                                 .dataset = adding->source.dataset};

    int rc = collection_create(connection, &settings, false, adding->error);
    if (rc == KHO_ETOOLARGE)
        ops_fail(adding->error, rc,
                 "no hold was added, because a cluster can have at most %d holds, and 1,024 "
                 "collections with those in the trash; release a hold, or empty the trash",
                 KHO_HOLDS_MAX);
    return rc;
}

/* --- Concurrent erasures ---------------------------------------------------------------------- */

static void entry_cb(void *arg, const struct kho_result *record)
{
    struct adding *adding = arg;
    struct ledger_entry entry;
    if (ledger_entry_decode(record->key, record->key_len, &entry) &&
        ledger_add_entry(&adding->seen, entry))
        ledger_add_entry(&adding->unseen, entry);
}

static int ledger_read(struct adding *adding, struct connection *connection)
{
    ledger_fini(&adding->unseen);
    return ledger_walk_since((struct walk){.visit = entry_cb, .arg = adding}, connection,
                             adding->source.dataset, &adding->mark, adding->error);
}

/* Skips the entries that precede the copying. Their erasures have already deleted their records,
 * and a forged entry must not prevent a hold. */
static int erasures_skip(struct adding *adding)
{
    struct kho_cluster_info info;
    struct connection *connection = refreshed(adding->remote, &info);
    adding->mark.identity = ledger_identity(connection, adding->source.dataset);
    if (adding->mark.identity == 0)
        return 0;

    uint64_t now_ms = connection_time_ms(connection);
    adding->mark.until_ms = now_ms - kho_min(now_ms, KHO_BALLOT_AGE_MAX_MS);
    return ledger_read(adding, connection);
}

/* Returns KHO_ECHANGED if a record of the copy has been erased since the last reading of the
 * ledger, and otherwise 0 or an error. */
static int erasures_check(struct adding *adding, struct connection *connection)
{
    struct ledger *unseen = &adding->unseen;
    uint64_t count = 0;
    int rc = ledger_read(adding, connection);
    if (rc != 0 || unseen->count == 0)
        return rc;

    /* The source's tombstones show the erased keys, which spares the listing of a large copy. */
    if (adding->options->key_count == 0) {
        const struct ledger_unlocated left =
            ledger_locate(unseen, connection, adding->options->collection);
        unseen->located_only = left.keys + left.groups == 0;
    }

    rc = ledger_count_suppressed(unseen, connection, adding->result.copy, &count, adding->error);
    return rc == 0 && count > 0 ? KHO_ECHANGED : rc;
}

/* Deletes the copy, and makes the nodes remove its records from their files. */
static int copy_erase(struct adding *adding, struct connection *connection, bool sealed)
{
    char name[KHO_NAME_MAX + 1];
    struct kho_cluster_info info = {0};
    const uint32_t id = connection_collection_id(connection, adding->result.copy);

    /* A sealed copy must be released first, which renames it. */
    int rc = sealed ? state_set(connection, adding->result.copy, KHO_COLLECTION_TRASHED) : 0;
    snprintf(name, sizeof name, "%s", adding->result.copy);
    (void)kho_cluster(connection->client, &info);
    for (size_t i = 0; i < info.collection_count; i++)
        if (info.collections[i].id == id)
            snprintf(name, sizeof name, "%s", info.collections[i].name);
    if (rc == 0)
        rc = collection_drop(connection, name, true, NULL);
    if (rc != 0)
        return rc;

    /* Each recompaction includes the dropped collections (R14.4), so the next erasure makes up for
     * a failure. */
    const struct kho_erasure erasure = {.collection = adding->options->collection,
                                        .flags = KHO_ERASE_NO_KEYS};
    struct receipt_call call = {0};
    (void)receipt_call_erase(connection, &erasure, &call);
    receipt_call_fini(&call);
    return 0;
}

/* Gives up a copy for which erasures_check() has returned `status`. */
static int abandon(struct adding *adding, struct connection *connection, int status, bool sealed)
{
    const struct hold_options *options = adding->options;
    int rc = copy_erase(adding, connection, sealed);
    if (status == KHO_ECHANGED)
        ops_fail(adding->error, OPS_EFAILED,
                 "no hold was added, because records of '%s' were erased while they were copied; "
                 "run the same command again to hold the others",
                 options->collection);
    else
        ops_detail(adding->error, "no hold was added; run the same command again");

    if (rc != 0)
        ops_detail(adding->error,
                   "the copy may have erased records, and could not be deleted: %s; run 'kho hold "
                   "release %s%s %s', and repeat the latest erasures",
                   ops_strerror(rc), shell_dashes(options->case_id), options->case_id,
                   adding->result.copy);
    return adding->error->status;
}

/* --- Sealing ---------------------------------------------------------------------------------- */

/* Copies the records and seals the copy, unless another collection has got the source's name. */
static int fill_and_seal(struct adding *adding)
{
    const struct hold_options *options = adding->options;
    struct kho_cluster_info info;
    KHO_ASSERT(strncmp(adding->result.copy, KHO_HOLD_PREFIX, strlen(KHO_HOLD_PREFIX)) == 0);

    /* A hold is audited even if its source is not. */
    audit_pacer_init(&adding->pacer, AUDIT_PACE_BULK);
    int rc = options->key_count > 0 ? copy_found(adding) : copy_all(adding);
    ops_progress(options->observer, NULL);

    /* The records were read by the collection's name, so that must still mean the same source. */
    struct connection *connection = refreshed(adding->remote, &info);
    if (rc == 0 && connection_collection_id(connection, options->collection) != adding->source.id)
        rc = KHO_ECOLLECTIONGONE;

    (void)KHO_MUTATION_RUN(interleave, "AFTER_COPY");
    if (rc == 0 && (rc = erasures_check(adding, connection)) == KHO_ECHANGED)
        return abandon(adding, connection, rc, false);

    (void)KHO_MUTATION_RUN(interleave, "BEFORE_SEAL");
    if (rc == 0)
        rc = state_set(connection, adding->result.copy, KHO_COLLECTION_LIVE);
    if (rc == 0) {
        rc = erasures_check(adding, connection);
        return rc == 0 ? 0 : abandon(adding, connection, rc, true);
    }

    const char *cause = remote_strerror(adding->remote, rc);
    bool remains = connection_has_collection(connection, adding->result.copy);
    if (rc == KHO_ENOTFOUND)
        cause = "a record was deleted or has expired before it could be copied";
    else if (!remains)
        cause = "another 'kho hold' command for this case has deleted the unfinished copy";
    ops_fail(adding->error, rc,
             "the hold of case '%s' on '%s' is incomplete, and does not count yet: %s; run "
             "the same command again",
             options->case_id, options->collection, cause);

    /* The status does not always show a lack of room: two full replicas leave a write in doubt. */
    if (remains)
        ops_detail(
            adding->error,
            "if nodes are full, first delete the incomplete copy with 'kho hold release %s%s %s'",
            shell_dashes(options->case_id), options->case_id, adding->result.copy);
    return rc;
}

/* --- The calls -------------------------------------------------------------------------------- */

static int source_find(struct adding *adding)
{
    const struct hold_options *options = adding->options;
    const struct kho_collection_info *source = &adding->source;
    size_t len = strlen(options->case_id);
    if (len > KHO_HOLD_CASE_MAX || !collection_name_valid(options->case_id, len))
        return ops_fail(adding->error, OPS_EUSAGE,
                        "invalid case id '%s': use up to %d of a-z, 0-9, '.', '_' and '-', and "
                        "nothing that identifies a person, because every client can read it",
                        options->case_id, KHO_HOLD_CASE_MAX);

    int rc = remote_find(adding->remote, options->collection, &adding->source);
    if (rc != 0)
        return ops_fail(adding->error, rc, "cannot get the cluster map: %s", ops_strerror(rc));

    /* remote_find() returns the settings without their name. */
    adding->source.name = options->collection;

    if (source->id == 0)
        return ops_no_collection(adding->error, options->collection);
    if (source->kind == KHO_COLLECTION_LEDGER || source->state == KHO_COLLECTION_FILLING)
        return ops_fail(adding->error, OPS_EUSAGE,
                        "'%s' is a ledger or is still being filled; name a complete collection",
                        options->collection);

    /* The separator 0 is the default of objects, and does not group their names. */
    if (options->groups && (source->separator < 0 || (source->objects && source->separator == 0)))
        return ops_fail(adding->error, OPS_EUSAGE,
                        "the collection '%s' has no separator, so it has no groups; name each key "
                        "without --group",
                        options->collection);
    return 0;
}

/* A copy of a whole collection could fill the nodes, and so stop the services' writes. */
static int check_room(struct adding *adding)
{
    char shortage[ROOM_TEXT_SIZE];
    int rc = room_check_copy(adding->remote->connection, &adding->source, shortage);
    if (rc != 0) {
        ops_fail(adding->error, rc, "no hold was added, because %s", shortage);
        ops_detail(adding->error, "you can also name only the keys that the case needs, or release "
                                  "any incomplete copy that 'kho hold ls' shows");
    }
    return rc;
}

int hold_add(struct remote *remote, const struct hold_options *options,
             struct hold_result *ret_result, struct ops_error *error)
{
    struct adding adding = {.remote = remote, .options = options, .error = error};
    struct kho_cluster_info info;
    size_t count;
    struct connection *connection = refreshed(remote, &info);
    struct hold *earlier = holds_list(&info, options->case_id, &count);
    char *prefix = ops_format(KHO_HOLD_PREFIX "%s.%02x%02x", options->case_id, remote->cluster[0],
                              remote->cluster[1]);

    int rc = source_find(&adding);
    if (rc == 0)
        rc = options->key_count > 0 ? find_named(&adding) : check_room(&adding);
    if (rc == 0)
        rc = erasures_skip(&adding);
    if (rc == 0)
        rc = create_copy(&adding, prefix);
    if (rc == 0)
        rc = fill_and_seal(&adding);

    if (rc == 0)
        csv_layout_inherit(connection, adding.source.id,
                           connection_collection_id(connection, adding.result.copy),
                           options->observer);

    /* The new hold replaces the incomplete copies of earlier attempts. Only those with this
     * cluster's prefix are deleted, because a restore or a mirror may be filling the others. */
    for (const struct hold *hold = earlier; rc == 0 && hold != NULL && hold < earlier + count;
         hold++)
        if (!hold->complete && hold->dataset == adding.source.dataset &&
            strncmp(hold->copy, prefix, strlen(prefix)) == 0 &&
            collection_drop(connection, hold->copy, true, NULL) == 0)
            ops_warn(options->observer,
                     "this hold replaces the incomplete copy %s; if that was for other keys, add "
                     "them again",
                     hold->copy);

    if (rc == 0)
        *ret_result = adding.result;
    while (adding.found_count > 0)
        free(adding.found[--adding.found_count].key);
    free(adding.found);
    ledger_fini(&adding.seen);
    ledger_fini(&adding.unseen);
    free(prefix);
    free(earlier);
    return rc;
}

int hold_release(struct connection *connection, const struct hold *hold, struct ops_error *error)
{
    /* libkho refuses to delete a copy that has been sealed meanwhile. */
    int rc = hold->complete ? state_set(connection, hold->copy, KHO_COLLECTION_TRASHED)
                            : collection_drop(connection, hold->copy, true, NULL);
    if (rc == 0 || connection_final_status(connection, rc) == KHO_ENOCOLLECTION)
        return 0;
    return ops_fail(error, rc, "cannot release %s: %s; run the same command again", hold->copy,
                    ops_strerror(connection_final_status(connection, rc)));
}
