/* manifest_checkpoint.c: encodes and decodes the checkpoint at the end of the manifest's file
 * (manifest.h). A checkpoint that is damaged, or belongs to another shard, is not used. */
#include "node/store/format/manifest.h"

enum { AT_CHECKPOINT_SUM = 40 };

size_t manifest_checkpoint_offset(const struct manifest *manifest)
{
    return kho_round_up(manifest_length(manifest), MANIFEST_CHECKPOINT);
}

void manifest_checkpoint_encode(const struct manifest *m, uint8_t *to)
{
    memset(to, 0, MANIFEST_CHECKPOINT);
    kho_store32(to, CHECKPOINT_MAGIC);
    kho_store32(to + 4, m->identity.shard);
    memcpy(to + 8, m->identity.incarnation.bytes, 16);
    kho_store64(to + 24, m->checkpoint.durable);
    kho_store64(to + 32, m->checkpoint.footers);
    kho_store64(to + AT_CHECKPOINT_SUM, XXH3_64bits(to, AT_CHECKPOINT_SUM));
}

bool manifest_checkpoint_decode(struct manifest *m, const uint8_t *from)
{
    struct checkpoint checkpoint = {kho_load64(from + 24), kho_load64(from + 32)};
    if (kho_load32(from) != CHECKPOINT_MAGIC || kho_load32(from + 4) != m->identity.shard ||
        memcmp(from + 8, m->identity.incarnation.bytes, 16) != 0 ||
        kho_load64(from + AT_CHECKPOINT_SUM) != XXH3_64bits(from, AT_CHECKPOINT_SUM) ||
        checkpoint.durable > MONOTONIC_MAX || checkpoint.footers > checkpoint.durable)
        return false;
    m->checkpoint = checkpoint;
    return true;
}
