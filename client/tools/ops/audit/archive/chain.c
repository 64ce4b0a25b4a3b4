/* chain.c: the rules for a shard's chain of audit blocks (chain.h).
 *
 * A block must be signed with a node key that an admin's map lists for its data directory, must
 * have the next sequence, and must name the hash of its predecessor. A block that breaks a rule
 * still becomes the end of the chain, so that one flaw does not hide all later blocks.
 *
 * A signature also covers the earlier blocks, through their hashes. With FEATURE_ARCHIVE, only the
 * last of a shard's adjacent blocks therefore needs the costly check of its signature. */
#include "client/tools/ops/audit/archive/chain.h"

#include <errno.h>
#include <inttypes.h>

/* Returns true if the same shard has signed the item's hash in `next`, with the same key. */
static bool is_covered_by(const struct item *item, const struct item *next)
{
    return next != NULL && (next->flaws & FLAW_FORGED) == 0 && next->shard == item->shard &&
           kho_id_equal(&next->incarnation, &item->incarnation) &&
           memcmp(next->header.node_key, item->header.node_key, CRYPTO_NODE_KEY_SIZE) == 0 &&
           memcmp(next->header.previous, item->hash, CRYPTO_DIGEST_SIZE) == 0;
}

/* Returns 0, KHO_ESIGNATURE or -ENOMEM. */
static int signature_verify(const struct crypto *crypto, const struct maps *maps,
                            const struct item *item, const struct audit_statement *statement)
{
    struct kho_id key_id;
    if (crypto_node_key_id(crypto, item->header.node_key, &key_id) != 0)
        return -ENOMEM;
    if (!maps_have_key(maps, &item->incarnation, &key_id))
        return KHO_ESIGNATURE;
    return crypto->node_verify(item->header.node_key,
                               (struct crypto_bytes){(const uint8_t *)statement, sizeof *statement},
                               item->block + item->header.length - CRYPTO_NODE_SIGNATURE_SIZE);
}

int item_authenticate(const struct crypto *crypto, const struct kho_id *cluster,
                      const struct maps *maps, struct item *item, const struct item *next)
{
    const struct audit_header *header = &item->header;
    struct audit_statement statement;
    int status = audit_block_hash(crypto, item->block, header->length, &statement);
    if (status != 0)
        return status;
    memcpy(item->hash, statement.hash, sizeof item->hash);

    /* A block of another cluster or shard is forged, however it is signed. In a compact archive, a
     * block needs no check of its signature if the authentic next block has its hash and the same
     * node key. */
    if (!kho_id_equal(&header->cluster, cluster) || header->shard != item->shard ||
        !kho_id_equal(&header->incarnation, &item->incarnation))
        status = KHO_ESIGNATURE;
    else if (maps->feature_level < FEATURE_ARCHIVE || !is_covered_by(item, next))
        status = signature_verify(crypto, maps, item, &statement);
    item->flaws = status != 0 ? FLAW_FORGED : 0;
    return status == KHO_ESIGNATURE ? 0 : status;
}

static bool entries_valid(const struct item *item)
{
    struct audit_entry entry;
    uint32_t offset = AUDIT_HEADER;
    int status = 1;
    while (status > 0)
        status = audit_entry_next(item->block, &item->header, &offset, &entry);
    return status == 0;
}

static uint16_t succession_flaws(const struct chain *chain, const struct audit_header *header)
{
    if (header->sequence > chain->sequence + 1)
        return chain->sequence == 0 ? FLAW_LATE : FLAW_HOLE;
    bool follows = header->sequence == chain->sequence + 1 &&
                   memcmp(header->previous, chain->hash, CRYPTO_DIGEST_SIZE) == 0;
    return follows ? 0 : FLAW_FORK;
}

void chain_extend(struct chain *chain, struct item *item)
{
    item->expected = chain->sequence + 1;
    item->previous_ms = chain->time_ms;
    item->flaws |= succession_flaws(chain, &item->header);
    item->flaws |= entries_valid(item) ? 0 : FLAW_MALFORMED;
    item->flaws |= (item->header.flags & AUDIT_BLOCK_GAP) != 0 ? FLAW_CRASH : 0;

    memcpy(chain->hash, item->hash, sizeof chain->hash);
    chain->sequence = item->header.sequence;
    chain->time_ms = item_time_ms(item, 0);
    /* Sequence numbers can repeat after a fork, so keep `committed` below this new block. */
    chain->committed = kho_min(chain->committed, chain->sequence - 1);
    if ((item->flaws & FLAWS_BROKEN) != 0 && chain->breaks < UINT32_MAX)
        chain->breaks++;
}

/* --- Gaps ------------------------------------------------------------------------------------- */

struct gap gap_of(const struct checkpoint *head, const struct item *item)
{
    const struct chain *chain = checkpoint_find(head, &item->incarnation, item->shard);
    struct gap gap = {.node = "?",
                      .shard = item->shard,
                      .flaws = item->flaws,
                      .expected = item->expected,
                      .sequence = item->header.sequence,
                      .from_ms = kho_min(item->previous_ms, item_time_ms(item, 0)),
                      .until_ms = kho_max(item->previous_ms, item_time_ms(item, 0))};
    if (chain != NULL)
        memcpy(gap.node, chain->node, sizeof gap.node);
    return gap;
}

bool gap_of_chain(const struct checkpoint *head, const struct chain *chain, struct gap *ret_gap)
{
    uint64_t until_ms = chain->time_ms != 0 ? chain->time_ms : head->time_ms;
    if (!chain_is_uncollected(chain) || until_ms < head->expired_ms)
        return false;
    *ret_gap = (struct gap){
        .shard = chain->shard, .uncollected = true, .expected = 1, .until_ms = until_ms};
    memcpy(ret_gap->node, chain->node, sizeof ret_gap->node);
    return true;
}

/* The most serious flaw comes first. */
static const struct flaw {
    uint16_t flag;
    const char *kind, *problem;
} flaws[] = {
    {FLAW_FORGED, "forged", "is not signed with this node's key"},
    {FLAW_FORK, "fork", "does not continue the block before it"},
    {FLAW_HOLE, "hole", "follows missing blocks"},
    {FLAW_MALFORMED, "malformed", "has an entry that cannot be decoded"},
    {FLAW_LATE, "late_start", "is the first one in the archive"},
    {FLAW_CRASH, "crash", "follows a crash, which may have lost the last 100 ms of entries"},
    {0, "changed", "is not the block that was collected"},
};

static const struct flaw *worst_flaw(const struct gap *gap)
{
    const struct flaw *flaw = flaws;
    while (flaw->flag != 0 && (gap->flaws & flaw->flag) == 0)
        flaw++;
    return flaw;
}

uint64_t archive_breaks(const struct checkpoint *head)
{
    uint64_t breaks = 0;
    for (uint32_t i = 0; i < head->chain_count; i++)
        breaks += head->chains[i].breaks;
    return breaks;
}

const char *gap_kind(const struct gap *gap)
{
    if (gap->elsewhere)
        return "other_site";
    return gap->uncollected ? "uncollected" : worst_flaw(gap)->kind;
}

const char *gap_describe(const struct gap *gap, struct gap_text *text)
{
    struct small_text from, until;
    char expected[64] = "", since[64] = "before ";
    if (gap->from_ms != 0)
        snprintf(since, sizeof since, "%s to ", utc_text(gap->from_ms, &from));

    if (gap->elsewhere) {
        snprintf(text->text, sizeof text->text,
                 "another site may have served the collection (%s%s UTC); add its archive with "
                 "--archive",
                 since, utc_text(gap->until_ms, &until));
        return text->text;
    }

    if (gap->uncollected) {
        snprintf(text->text, sizeof text->text,
                 "node %s, shard %u: a data directory left the cluster before its log was "
                 "collected (before %s UTC)",
                 gap->node, gap->shard, utc_text(gap->until_ms, &until));
        return text->text;
    }

    if (gap->expected != gap->sequence)
        snprintf(expected, sizeof expected, "; block %" PRIu64 " was expected", gap->expected);
    snprintf(text->text, sizeof text->text, "node %s, shard %u: block %" PRIu64 " %s%s (%s%s UTC)",
             gap->node, gap->shard, gap->sequence, worst_flaw(gap)->problem, expected, since,
             utc_text(gap->until_ms, &until));
    return text->text;
}

const char *utc_text(uint64_t time_ms, struct small_text *text)
{
    return utc_time(kho_min(time_ms, ARCHIVE_TIME_MAX_MS), "%Y-%m-%d %H:%M:%S", text);
}
