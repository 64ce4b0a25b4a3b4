/* verify.c: decides whether a receipt is invalid, open or complete (R14).
 *
 * The CA must have certified the admin who has signed the receipt's map. That map must list the
 * node keys, and those keys must have signed the statements. A receipt is invalid if any of these
 * checks fails, even if it would be open anyway.
 *
 * A receipt is complete if every shard has shown, in the map's epoch, that no file from before
 * its boundary can hold the collection, and if the map lists no lost data directory. The receipt
 * for a drained node needs only the shards of that node. */
#include "client/lib/erasure/verify.h"

#include <internal/proto/map_signature.h>

#include "client/lib/erasure/receipt.h"

static int refuse(const char *reason, const char **ret_reason)
{
    *ret_reason = reason;
    return KHO_ERECEIPT;
}

/* --- The map ---------------------------------------------------------------------------------- */

int receipt_check_drained(const struct map *map, const struct kho_id *incarnation)
{
    int node = map_node_by_incarnation(map, incarnation);
    if (node < 0)
        return -ENOENT;
    for (uint32_t partition = 0; partition < map->partitions; partition++)
        if (map_is_replica_in_any_placement(map, partition, map->width, (uint32_t)node))
            return -EBUSY;
    return 0;
}

/* Returns false if no collection that is created after this map can get `id`. A new id is at least
 * the epoch, and is above `last_id`. Either bound may be the higher one, because one change can
 * create several collections. */
static bool may_be_created_later(const struct map *map, uint32_t id)
{
    return id >= map->epoch && id > map->last_id;
}

/* Returns true if the claim matches the map. That includes the separator, because it affects the
 * hashes of the keys, and the nodes see only those hashes. */
static bool claim_fits_map(const struct receipt_claim *claim, const struct map *map)
{
    if (!kho_id_equal(&claim->cluster, &map->cluster))
        return false;
    if (!kho_id_is_zero(&claim->node))
        return receipt_check_drained(map, &claim->node) == 0;
    for (unsigned copy = 0; copy <= claim->copy_count; copy++) {
        struct key_scheme scheme = receipt_scheme(claim, copy);
        struct map_collection collection;

        /* A missing collection must have been dropped, because the nodes sign for any keys of a
         * collection that they do not know. */
        if (map_find_collection(map, scheme.collection, &collection)
                ? collection.separator != scheme.separator && !KHO_MUTATION(receipt_scheme)
                : may_be_created_later(map, scheme.collection))
            return false;
    }
    return true;
}

static int check_map(const struct crypto *crypto, struct receipt *receipt, const char **ret_reason)
{
    struct map_judgement judgement;
    int status = map_may_follow(crypto, NULL, &receipt->map, MAP_NO_CLOCK, &judgement);
    if (status == -ENOMEM)
        return status;
    if ((status != 0 || !map_is_signed(&receipt->map)) && !KHO_MUTATION(receipt_map_unchecked))
        return refuse("its cluster map is not signed by an admin of this CA", ret_reason);
    if (!claim_fits_map(&receipt->claim, &receipt->map))
        return refuse("its cluster map does not match what it claims to erase", ret_reason);
    memcpy(receipt->signer, judgement.signer.name, sizeof receipt->signer);
    return 0;
}

/* --- Statements ------------------------------------------------------------------------------- */

/* Returns true if the map shows that a collection of the claim was created after `epoch`. It does
 * not show when a dropped collection was created. */
static bool predates_a_collection(const struct receipt *receipt, uint64_t epoch)
{
    for (unsigned copy = 0; copy <= receipt->claim.copy_count; copy++) {
        uint32_t id = receipt_scheme(&receipt->claim, copy).collection;
        struct map_collection collection;
        if (map_find_collection(&receipt->map, id, &collection) && collection.since > epoch)
            return true;
    }
    return false;
}

int receipt_check_statement(const struct crypto *crypto, const struct receipt *receipt,
                            uint32_t node_index, uint32_t shard, enum erasure_kind kind,
                            const uint8_t bytes[ERASURE_STATEMENT_SIZE], const char **ret_reason)
{
    const struct map *map = &receipt->map;
    struct erasure_statement statement;
    struct map_node node;
    struct kho_id key_id;

    int status = KHO_MUTATION(receipt_signature)
                     ? erasure_statement_decode(bytes, &statement)
                     : erasure_statement_verify(crypto, bytes, &statement);
    if (status == 0)
        status = crypto_node_key_id(crypto, statement.node_key, &key_id);
    if (status == -ENOMEM)
        return status;
    if (status != 0)
        return refuse("a statement has an invalid signature", ret_reason);

    /* The statement carries its own key, so its signature proves nothing unless the map lists that
     * key for the node. */
    map_node(map, node_index, &node);
    if (!kho_id_equal(&key_id, &node.key_id) && !KHO_MUTATION(receipt_node_key))
        return refuse("a statement is not signed with the key of its node", ret_reason);

    if ((statement.kind != kind || statement.shard != shard ||
         !kho_id_equal(&statement.incarnation, &node.incarnation) ||
         !kho_id_equal(&statement.cluster, &map->cluster)) &&
        !KHO_MUTATION(receipt_other_shard))
        return refuse("a statement is in the place of another one", ret_reason);

    bool progress = kind == ERASURE_PROGRESS;
    if (memcmp(statement.subject, progress ? receipt->progress_subject : receipt->boundary_subject,
               CRYPTO_DIGEST_SIZE) != 0 &&
        !KHO_MUTATION(receipt_subject))
        return refuse("a statement was made for other keys or for another receipt", ret_reason);

    /* A PROGRESS must be signed under exactly the receipt's map, and a BOUNDARY under no later one.
     * In an older map, the collection could be missing or have another name. */
    bool fits_map =
        progress ? statement.epoch == map->epoch && statement.map_tag == map_signature_tag(map)
                 : statement.epoch <= map->epoch;
    if (!fits_map && !KHO_MUTATION(receipt_epoch))
        return refuse("a statement was made under another cluster map", ret_reason);

    /* A node signs for any versions in a collection that it does not know, even for future ones.
     * Such a BOUNDARY would seem to cover records that were written after it. */
    if (!progress && predates_a_collection(receipt, statement.epoch))
        return refuse("a statement was made before its collection was created", ret_reason);
    return 0;
}

bool receipt_needs_boundary(const struct receipt_slot *slot)
{
    struct erasure_statement boundary, progress;
    if (erasure_statement_decode(slot->boundary, &boundary) != 0)
        return true;
    return erasure_statement_decode(slot->progress, &progress) == 0 &&
           progress.generation != boundary.generation && !KHO_MUTATION(receipt_generation);
}

/* --- The state -------------------------------------------------------------------------------- */

/* Returns why the receipt must wait for a shard whose last error was `cause`. If that error gives
 * no reason, returns `otherwise`. */
static enum kho_erasure_wait wait_for(int cause, enum kho_erasure_wait otherwise)
{
    if (cause == KHO_EUNAVAILABLE || cause == KHO_EDEADLINE)
        return KHO_WAIT_UNREACHABLE;
    return cause == KHO_ENOTDELETED ? KHO_WAIT_DELETION : otherwise;
}

/* Updates the state of `node` from the verified statements of one of its shards. */
static void judge_shard(const struct receipt_slot *slot, struct kho_receipt_node *node)
{
    struct erasure_statement boundary = {0}, progress = {0};
    /* Ignore a PROGRESS without a BOUNDARY: a client needs no erase right to obtain a PROGRESS. */
    bool has_both = erasure_statement_decode(slot->boundary, &boundary) == 0 &&
                    erasure_statement_decode(slot->progress, &progress) == 0;
    int cause = (int32_t)kho_load32(slot->cause);
    enum kho_erasure_wait wait = KHO_WAIT_NOTHING;
    if (!has_both && KHO_MUTATION(receipt_absent_shard))
        return;

    /* A PROGRESS below the boundary means that a file which may hold the values remains (R14.5). */
    if (!has_both || receipt_needs_boundary(slot)) {
        wait = wait_for(cause, KHO_WAIT_STATEMENT);
    } else if (progress.segment < boundary.segment && !KHO_MUTATION(receipt_segment)) {
        wait = wait_for(cause, KHO_WAIT_RECOMPACTION);
        node->due_ms = kho_max(node->due_ms, progress.due_ms);
    }

    node->time_ms = kho_max(node->time_ms, kho_max(boundary.time_ms, progress.time_ms));

    /* The reasons are ordered by severity, so the node reports that of its worst shard. */
    if (wait > node->wait) {
        node->wait = wait;
        node->cause = cause;
    }
}

static int judge_node(const struct crypto *crypto, const struct receipt *receipt, uint32_t index,
                      struct kho_receipt_node *ret_node, const char **ret_reason)
{
    const struct receipt_slot *slot = receipt_slots(receipt, index);
    struct map_node node;
    map_node(&receipt->map, index, &node);
    *ret_node = (struct kho_receipt_node){0};
    memcpy(ret_node->name, node.name, sizeof ret_node->name);
    memcpy(ret_node->incarnation, node.incarnation.bytes, 16);

    for (uint32_t shard = 0; shard < node.shards; shard++, slot++) {
        int status = 0;
        if (receipt_is_present(slot->boundary))
            status = receipt_check_statement(crypto, receipt, index, shard, ERASURE_BOUNDARY,
                                             slot->boundary, ret_reason);
        if (status == 0 && receipt_is_present(slot->progress))
            status = receipt_check_statement(crypto, receipt, index, shard, ERASURE_PROGRESS,
                                             slot->progress, ret_reason);
        if (status != 0)
            return status;

        judge_shard(slot, ret_node);
    }
    return 0;
}

static void describe_lost(const struct map *map, uint32_t index, struct kho_receipt_node *ret_node)
{
    struct kho_lost_directory lost;
    map_lost_directory(&map->security, index, &lost);
    *ret_node = (struct kho_receipt_node){.wait = KHO_WAIT_LOST_DIRECTORY};
    memcpy(ret_node->name, lost.node, sizeof ret_node->name);
    memcpy(ret_node->incarnation, lost.incarnation, 16);
}

int receipt_judge(const struct crypto *crypto, struct receipt *receipt, const char **ret_reason)
{
    const struct map *map = &receipt->map;
    size_t count = 0;
    receipt->view.state = KHO_RECEIPT_UNVERIFIED;
    receipt->view.node_count = 0;

    int status = check_map(crypto, receipt, ret_reason);
    if (status == 0)
        status = receipt_bind(crypto, receipt);

    /* The statements of every node must be valid, but only the nodes that the claim concerns stay
     * in the result. */
    for (uint32_t i = 0; i < map->node_count && status == 0; i++) {
        struct map_node node;
        map_node(map, i, &node);
        status = judge_node(crypto, receipt, i, &receipt->nodes[count], ret_reason);
        count += receipt_concerns(&receipt->claim, &node);
    }
    if (status != 0)
        return status;

    /* A lost data directory may still hold the values, so it keeps the receipt open (R14.6). */
    if (kho_id_is_zero(&receipt->claim.node) && !KHO_MUTATION(receipt_lost_directory))
        for (uint32_t i = 0; i < map->security.lost_count; i++)
            describe_lost(map, i, &receipt->nodes[count++]);

    receipt->view.node_count = count;
    receipt->view.state = KHO_RECEIPT_COMPLETE;
    for (size_t i = 0; i < count; i++)
        if (receipt->nodes[i].wait != KHO_WAIT_NOTHING)
            receipt->view.state = KHO_RECEIPT_OPEN;
    return 0;
}

int receipt_verify(const struct crypto *crypto, const struct kho_heap *heap, const uint8_t *bytes,
                   size_t len, struct kho_receipt **ret_receipt, const char **ret_reason)
{
    struct receipt *receipt = NULL;
    int status = receipt_decode(heap, bytes, len, &receipt);
    if (status == KHO_ERECEIPT)
        return refuse(receipt_has_other_format(bytes, len)
                          ? "it has another format version; use the version of kho that wrote it"
                          : "it is damaged, or is not a receipt",
                      ret_reason);
    if (status == 0 && crypto != NULL)
        status = receipt_judge(crypto, receipt, ret_reason);
    if (status == 0)
        *ret_receipt = &receipt->view;
    else
        receipt_destroy(heap, receipt);
    return status;
}
