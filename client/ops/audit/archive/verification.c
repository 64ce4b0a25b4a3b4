/* verification.c: replays an archive, and compares it with what the collector has signed.
 *
 * Each volume is replayed from its first bytes, a checkpoint. Every block is checked again, and the
 * result must equal the FLAW_* flags stored with the block. At the end of the volume, the chains
 * and the volume's hash must match the next volume's checkpoint, or the file `head` after the last
 * volume. The stored index must equal one that is rebuilt from the volume.
 *
 * Each mismatch is reported as a `struct change`, and the replay resumes at the next checkpoint. */
#include "client/ops/audit/archive/verification.h"

#include <errno.h>
#include <inttypes.h>
#include <stdarg.h>

#include "client/ops/audit/archive/index.h"
#include "client/ops/base/memory.h"

struct replay {
    struct verification *result;
    struct maps maps;
    struct checkpoint state; /* the result of replaying the volumes so far */
    bool comparable;         /* `state` can be compared with the next checkpoint */
    bool changed;            /* a mismatch has already been reported for the current volume */
};

__attribute__((format(printf, 3, 4))) static struct change *
change_add(struct verification *result, const char *path, const char *format, ...)
{
    va_list arguments;
    struct change *change = ARRAY_PUSH(result->changes, result->change_count);
    const char *slash = strrchr(path, '/');
    snprintf(change->file, sizeof change->file, "%.15s", slash != NULL ? slash + 1 : path);
    va_start(arguments, format);
    vsnprintf(change->message.text, sizeof change->message.text, format, arguments);
    va_end(arguments);
    return change;
}

static struct change *volume_changed(struct replay *replay, const char *message)
{
    struct path path;
    replay->changed = true;
    return change_add(replay->result, volume_path("", replay->state.volume, &path), "%s", message);
}

static void chain_changed(struct replay *replay, const char *node, uint16_t shard,
                          uint64_t sequence, const char *message)
{
    struct change *change = volume_changed(replay, message);
    snprintf(change->node, sizeof change->node, "%s", node);
    change->shard = shard;
    change->sequence = sequence;
}

static bool gave_up(const struct replay *replay)
{
    const struct verification *result = replay->result;
    return result->change_count >= FINDINGS_MAX || (result->stop != NULL && *result->stop);
}

/* --- Checkpoints ------------------------------------------------------------------------------ */

static void chain_compare(struct replay *replay, const struct chain *signed_chain)
{
    static const struct chain empty;
    const struct chain *found =
        checkpoint_find(&replay->state, &signed_chain->incarnation, signed_chain->shard);
    found = found != NULL ? found : &empty;
    if (found->sequence == signed_chain->sequence &&
        memcmp(found->hash, signed_chain->hash, sizeof found->hash) == 0)
        return;
    struct gap_text message;
    bool missing = found->sequence < signed_chain->sequence;
    uint64_t sequence = missing ? found->sequence + 1 : found->sequence;
    if (missing)
        snprintf(message.text, sizeof message.text,
                 "node %s, shard %u: blocks %" PRIu64 " to %" PRIu64
                 " were collected, but are missing",
                 signed_chain->node, signed_chain->shard, sequence, signed_chain->sequence);
    else
        snprintf(message.text, sizeof message.text,
                 "node %s, shard %u: block %" PRIu64 " is not the last block that was collected",
                 signed_chain->node, signed_chain->shard, sequence);
    chain_changed(replay, signed_chain->node, signed_chain->shard, sequence, message.text);
}

/* Compares the replayed state with `end`, the checkpoint signed at the end of the volume. */
static void checkpoint_compare(struct replay *replay, const struct checkpoint *end)
{
    const struct checkpoint *state = &replay->state;
    if (!replay->comparable)
        return;
    for (uint32_t i = 0; i < end->chain_count && !gave_up(replay); i++)
        chain_compare(replay, &end->chains[i]);
    if (!replay->changed && (state->length != end->length ||
                             memcmp(state->volume_hash, end->volume_hash, CRYPTO_DIGEST_SIZE) != 0))
        volume_changed(replay, "its contents differ from those that the auditor has signed");
}

/* Ends the previous volume, and starts this one. Returns 0, -ENOMEM, or KHO_ECHECKSUM if the volume
 * cannot be replayed. */
static int volume_start(struct replay *replay, uint32_t number, struct crypto_bytes volume)
{
    const struct verification *result = replay->result;
    struct checkpoint start;
    struct principal signer;
    if (checkpoint_decode(volume, &start) != 0) {
        replay->state.volume = number;
        volume_changed(replay, "its checkpoint is damaged, so its blocks cannot be checked");
        return KHO_ECHECKSUM;
    }
    int status = checkpoint_verify(result->crypto, volume, &signer);
    bool belongs =
        start.volume == number - 1 && kho_id_equal(&start.cluster, &result->head.cluster);
    if (belongs)
        checkpoint_compare(replay, &start);
    checkpoint_fini(&replay->state);
    replay->state = start;
    replay->state.volume = number;
    replay->state.length = (uint32_t)checkpoint_size(volume);
    replay->comparable = true;
    replay->changed = false;
    if (status == -ENOMEM)
        return status;
    if (status != 0)
        volume_changed(replay, "no auditor with a trusted certificate has signed its checkpoint");
    else if (result->signer.name[0] != '\0' && strcmp(signer.name, result->signer.name) != 0)
        volume_changed(replay, "its checkpoint and the file 'head' are from different auditors");
    else if (!belongs)
        volume_changed(replay, "it is another volume, or that of another cluster");
    return volume_hash_start(result->crypto,
                             (struct crypto_bytes){volume.data, replay->state.length},
                             replay->state.volume_hash);
}

/* --- Volumes ---------------------------------------------------------------------------------- */

static void gap_add(struct verification *result, struct gap gap)
{
    if (result->gap_count >= FINDINGS_MAX)
        return;
    *ARRAY_PUSH(result->gaps, result->gap_count) = gap;
}

static int item_replay(struct replay *replay, const uint8_t *header, const struct item *stored)
{
    struct verification *result = replay->result;
    struct chain *chain = checkpoint_chain(&replay->state, &stored->incarnation, stored->shard);
    struct item judged = *stored;
    int status = chain_extend(chain, result->crypto, &result->head.cluster, &replay->maps, &judged);
    if (status != 0)
        return status;
    if (judged.flaws != stored->flaws) {
        struct gap_text message;
        struct gap gap = gap_of(&result->head, &judged);
        gap.flaws &= (uint16_t)~stored->flaws;
        bool skips = (gap.flaws & (FLAW_HOLE | FLAW_LATE)) != 0;
        chain_changed(replay, gap.node, gap.shard, skips ? gap.expected : gap.sequence,
                      gap_describe(&gap, &message));
    } else if (judged.flaws != 0) {
        gap_add(result, gap_of(&result->head, &judged));
    }
    result->blocks++;
    return volume_hash_add(result->crypto, header, stored, chain->hash, replay->state.volume_hash);
}

static int items_replay(struct replay *replay, struct crypto_bytes volume)
{
    struct checkpoint *state = &replay->state;
    struct item item;
    while (state->length < volume.len && !gave_up(replay)) {
        if (!item_decode(volume, state->length, &item)) {
            struct gap_text message;
            snprintf(message.text, sizeof message.text,
                     "the item at offset %" PRIu32 " is truncated or damaged", state->length);
            volume_changed(replay, message.text);
            break;
        }
        int status = item_replay(replay, volume.data + state->length, &item);
        if (status != 0)
            return status;
        state->length += (uint32_t)item_size(&item);
    }
    return 0;
}

static void index_compare(struct replay *replay, uint32_t number, struct crypto_bytes volume)
{
    struct verification *result = replay->result;
    struct path path;
    struct crypto_bytes stored, again;
    size_t len;
    int status = file_map(index_path(result->dir, number, &path), UINT64_MAX, &stored);
    if (status != 0) {
        if (archive_map_volume(result->dir, &result->head, &result->owner, number, &again) !=
            KHO_ENOTFOUND)
            change_add(result, path.text,
                       "it cannot be read (%s); the collector rebuilds a missing "
                       "index when it starts",
                       kho_strerror(status));
        file_unmap(&again);
        return;
    }
    uint8_t *built = index_build(volume, number, &len);
    if (!crypto_bytes_equal(stored, (struct crypto_bytes){built, len}))
        change_add(result, path.text,
                   "it does not match its volume, and may hide entries; delete "
                   "it, and restart the collector to rebuild it");
    free(built);
    file_unmap(&stored);
}

static int volume_verify(struct replay *replay, uint32_t number)
{
    struct verification *result = replay->result;
    struct crypto_bytes volume;
    int status = archive_map_volume(result->dir, &result->head, &result->owner, number, &volume);
    if (status == KHO_ENOTFOUND) {
        replay->comparable = false;
        return 0;
    }
    if (status != 0) {
        struct gap_text message;
        snprintf(message.text, sizeof message.text,
                 "it cannot be read (%s), and the retention "
                 "period has not removed it",
                 kho_strerror(status));
        replay->state.volume = number;
        volume_changed(replay, message.text);
        return 0;
    }
    status = volume_start(replay, number, volume);
    if (status == 0)
        status = items_replay(replay, volume);
    if (status == 0 && number < result->head.volume && !replay->changed)
        index_compare(replay, number, volume);
    result->volumes++;
    result->bytes += volume.len;
    file_unmap(&volume);
    return status == -ENOMEM ? status : 0;
}

/* --- The archive ------------------------------------------------------------------------------ */

static int head_verify(struct verification *result)
{
    result->owner = (struct archive_owner){result->crypto, result->signer.name};
    int status = archive_read_head(result->dir, result->crypto, &result->head, &result->signer);
    if (status != 0 && status != -ENOMEM) {
        status = archive_read_head(result->dir, NULL, &result->head, NULL);
        if (status == 0)
            change_add(result, "head", "no auditor with a trusted certificate has signed it");
    }
    if (status == 0 && archive_head_is_outdated(result->dir, &result->head, &result->owner))
        change_add(result, "head", "it is older than the volumes, and hides the later ones");
    return status;
}

static int maps_verify(struct replay *replay)
{
    struct verification *result = replay->result;
    int status = archive_read_maps(result->dir, &result->head, result->crypto, &replay->maps);
    if (status == -ENOMEM || status == KHO_EFEATURE)
        return status;
    if (status == KHO_ECHECKSUM)
        change_add(result, "maps", "its contents differ from those that the auditor has signed");
    else if (status == KHO_EUNSIGNED)
        change_add(result, "maps",
                   "no admin with a trusted certificate has signed one of the "
                   "maps; if a CA has been retired, add it to the trusted CAs");
    else if (status != 0)
        change_add(result, "maps", "it cannot be read (%s)", kho_strerror(status));
    return 0;
}

int verification_run(struct verification *verification)
{
    const struct checkpoint *head = &verification->head;
    int status = head_verify(verification);
    if (status != 0)
        return status;
    struct gap gap;
    for (uint32_t i = 0; i < head->chain_count; i++)
        if (gap_of_chain(head, &head->chains[i], &gap))
            gap_add(verification, gap);
    _Atomic uint32_t *intact = verification->intact_volume;
    uint32_t first = head->first_volume;
    if (intact != NULL && *intact > first && *intact <= head->volume)
        first = *intact;
    struct replay replay = {.result = verification, .comparable = first == 1};
    status = maps_verify(&replay);
    for (uint32_t number = first; status == 0 && number <= head->volume && !gave_up(&replay);
         number++) {
        status = volume_verify(&replay, number);
        if (intact != NULL && status == 0 && verification->change_count == 0)
            *intact = number;
        const struct ops_progress progress = {.what = "verify",
                                              .records = verification->blocks,
                                              .bytes = verification->bytes,
                                              .done = verification->volumes,
                                              .total = head->volume - head->first_volume + 1};
        ops_progress(verification->observer, &progress);
    }
    ops_progress(verification->observer, NULL);
    if (status == 0 && !gave_up(&replay))
        checkpoint_compare(&replay, head);
    checkpoint_fini(&replay.state);
    maps_fini(&replay.maps);
    return status;
}

void verification_fini(struct verification *verification)
{
    checkpoint_fini(&verification->head);
    free(verification->changes);
    free(verification->gaps);
}
