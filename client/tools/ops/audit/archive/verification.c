/* verification.c: replays an archive, and compares it with what the collector has signed.
 *
 * Each volume is replayed from its first bytes, a checkpoint. Every block is checked again, and the
 * result must equal the FLAW_* flags stored with the block. At the end of the volume, the chains
 * and the volume's hash must match the next volume's checkpoint, or the file `head` after the last
 * volume. The stored index must equal one that is rebuilt from the volume, and the file `periods`
 * must cover it.
 *
 * Each mismatch is reported as a `struct change`, and the replay resumes at the next checkpoint. */
#include "client/tools/ops/audit/archive/verification.h"

#include <errno.h>
#include <inttypes.h>
#include <stdarg.h>
#include <sys/stat.h>

#include <internal/base/clock.h>

#include "client/tools/ops/audit/archive/pack.h"
#include "client/tools/ops/audit/archive/part_index.h"
#include "client/tools/ops/audit/archive/periods.h"
#include "client/tools/ops/base/directory.h"
#include "client/tools/ops/base/memory.h"

enum { STORE_EVERY_MS = 10000 };

#define REBUILD_ADVICE "the file 'periods', and restart the collector to rebuild it"

struct replay {
    struct verification *result;
    struct maps maps;
    struct periods periods;
    uint64_t store_due_ms;   /* when the rotation is stored next */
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

/* Reports a change unless the replay of a shard has ended at the block that a checkpoint names. */
static void chain_compare(struct replay *replay, const struct chain *signed_chain)
{
    /* If the replay has met no block of the shard, its chain counts as empty. */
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

    /* A volume begins with the checkpoint that has ended its predecessor, and has that number. */
    bool belongs =
        start.volume == number - 1 && kho_id_equal(&start.cluster, &result->head.cluster);
    if (belongs)
        checkpoint_compare(replay, &start);

    /* The replay continues from the checkpoint, so that a change in one volume is not reported
     * again for the later ones. */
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

/* The next item may cover this one, because it is replayed too. A block that was stored as forged
 * is judged alone, as the collector may have done before the next one arrived. */
static int item_replay(struct replay *replay, struct crypto_bytes volume, const struct item *stored)
{
    const uint8_t *header = volume.data + replay->state.length;
    struct verification *result = replay->result;
    struct chain *chain = checkpoint_chain(&replay->state, &stored->incarnation, stored->shard);
    struct item judged = *stored, next;
    bool has_next = (stored->flaws & FLAW_FORGED) == 0 &&
                    item_decode(volume, replay->state.length + item_size(stored), &next);
    int status = item_authenticate(result->crypto, &result->head.cluster, &replay->maps, &judged,
                                   has_next ? &next : NULL);
    if (status != 0)
        return status;

    /* Flaws that the collector has recorded are gaps in the node's log. If the replay finds others,
     * that is reported as a change to the archive. */
    chain_extend(chain, &judged);
    if (judged.flaws != stored->flaws) {
        struct gap_text message;
        struct gap gap = gap_of(&result->head, &judged);
        gap.flaws &= (uint16_t)~stored->flaws;

        /* If blocks are missing, name the first of those instead of the block after them. */
        bool skips = (gap.flaws & (FLAW_HOLE | FLAW_LATE)) != 0;
        chain_changed(replay, gap.node, gap.shard, skips ? gap.expected : gap.sequence,
                      gap_describe(&gap, &message));
    } else if (judged.flaws != 0) {
        gap_add(result, gap_of(&result->head, &judged));
    }

    result->blocks++;
    return volume_hash_add(result->crypto, header, &judged, replay->state.volume_hash);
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

        int status = item_replay(replay, volume, &item);
        if (status != 0)
            return status;
        state->length += (uint32_t)item_size(&item);
    }
    return 0;
}

/* Reports an index or a record in `periods` that could hide entries of the volume from a search.
 * Neither is signed, so the index is built again. */
static void index_compare(struct replay *replay, uint32_t number, struct crypto_bytes volume)
{
    struct verification *result = replay->result;
    struct path path;
    struct crypto_bytes stored, again;
    struct summary summary = SUMMARY_UNKNOWN;
    size_t len;
    int status = file_map(index_path(result->dir, number, &path), UINT64_MAX, &stored);
    if (status == 0)
        status = file_load(&stored);
    if (status == -ENOENT && number > replay->periods.count)
        return; /* the volume is not sealed yet */

    /* A missing index is no flaw if the retention period has removed its volume meanwhile. */
    if (status != 0) {
        if (archive_map_stored(result->dir, &result->head, &result->owner, number, &again) !=
            KHO_ENOTFOUND)
            change_add(result, path.text, "it cannot be read (%s); delete " REBUILD_ADVICE,
                       kho_strerror(status));
        file_unmap(&again);
        return;
    }

    bool of_parts = pack_count(stored) > 0;
    uint8_t *built = (of_parts ? part_index_build : index_build)(volume, number, &len);
    again = (struct crypto_bytes){built, len};

    /* Equal contents are enough, because another version of zstd may compress them differently. */
    if (!crypto_bytes_equal(stored, again) && !part_index_equal(stored, again))
        change_add(
            result, path.text,
            "it does not match its volume, and may hide entries; delete it and " REBUILD_ADVICE);

    /* `periods` is compared with the rebuilt index, because the stored one may be forged too. */
    (void)(of_parts ? part_index_open : index_open)(again, number, &len, &summary);
    if (!periods_cover(&replay->periods, number, summary))
        change_add(result, "periods", "it may hide volume %" PRIu32 "; delete " REBUILD_ADVICE,
                   number);

    free(built);
    file_unmap(&stored);
}

static int volume_verify(struct replay *replay, uint32_t number)
{
    struct verification *result = replay->result;
    struct crypto_bytes volume;
    int status =
        archive_map_volume(result->dir, &result->head, &result->owner, number, VOLUME_MAX, &volume);

    /* The volume has expired meanwhile, so the next checkpoint has nothing to be compared with. */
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

    /* The last volume has no index, and that of a changed volume would only repeat the finding. */
    if (status == 0 && number < result->head.volume && !replay->changed)
        index_compare(replay, number, volume);

    result->volumes++;
    result->bytes += volume.len;
    file_unmap(&volume);
    return status == -ENOMEM ? status : 0;
}

static int volumes_verify_all(struct replay *replay)
{
    const struct verification *result = replay->result;
    const struct checkpoint *head = &result->head;
    int status = 0;

    /* Only the first volume ever written follows an empty state. */
    replay->comparable = head->first_volume == 1;
    for (uint32_t number = head->first_volume;
         status == 0 && number <= head->volume && !gave_up(replay); number++) {
        status = volume_verify(replay, number);
        const struct ops_progress progress = {.what = "verify",
                                              .records = result->blocks,
                                              .bytes = result->bytes,
                                              .done = result->volumes,
                                              .total = head->volume - head->first_volume + 1};
        ops_progress(result->observer, &progress);
    }

    ops_progress(result->observer, NULL);

    /* No volume follows the last one, so the head has its signed state. */
    if (status == 0 && !gave_up(replay))
        checkpoint_compare(replay, head);
    return status;
}

/* --- A round of a rotation -------------------------------------------------------------------- */

/* Verifies one volume and the checkpoint that has ended it. Returns 0 if they are intact, 1 if they
 * have changed, KHO_ECANCELED or -ENOMEM. */
static int volume_verify_alone(struct replay *replay, uint32_t number)
{
    const struct verification *result = replay->result;
    struct crypto_bytes next = {0};
    size_t changes = result->change_count;
    replay->comparable = false;
    int status = volume_verify(replay, number);
    if (status != 0 || gave_up(replay))
        return status != 0 ? status : KHO_ECANCELED;

    /* The volume's signed hash is in the checkpoint that starts the next volume, or in the head. */
    if (number == result->head.volume)
        checkpoint_compare(replay, &result->head);
    else if (archive_map_volume(result->dir, &result->head, &result->owner, number + 1,
                                CHECKPOINT_HEADER, &next) != KHO_ENOTFOUND)
        status = volume_start(replay, number + 1, next);
    file_unmap(&next);
    return status == -ENOMEM ? status : result->change_count > changes;
}

/* Unlike the mtime, the ctime cannot be set by the owner of a file. */
static bool file_changed_since(const char *path, uint64_t time_ms)
{
    struct stat info;
    return lstat(path, &info) != 0 ||
           (uint64_t)info.st_ctim.tv_sec * 1000 + (uint64_t)info.st_ctim.tv_nsec / 1000000 >
               time_ms;
}

static bool volume_is_suspect(const struct replay *replay, uint32_t number)
{
    const char *dir = replay->result->dir;
    uint64_t since_ms = replay->result->rotation->inspected_ms;
    struct path volume, index;
    return file_changed_since(volume_path(dir, number, &volume), since_ms) ||
           file_changed_since(index_path(dir, number, &index), since_ms) ||
           !periods_cover(&replay->periods, number, summary_read(index.text, number));
}

/* Makes the old volumes pending whose files have changed or are gone, or that `periods` hides, so
 * that they need not wait for their turn. It reads no volume. Their number is limited, because all
 * files of a copied archive look changed, and the new volumes must not wait for those. */
static void old_volumes_inspect(struct replay *replay, uint64_t now_ms)
{
    struct rotation *rotation = replay->result->rotation;
    uint64_t pending_max = rotation_quota(rotation, rotation->interval_ms);
    for (uint32_t number = replay->result->head.first_volume;
         number < rotation->mark && rotation->pending_count < pending_max; number++) {
        if (gave_up(replay))
            return;
        if (!rotation_is_pending(rotation, number) && volume_is_suspect(replay, number))
            rotation_add_pending(rotation, number);
    }
    rotation->inspected_ms = now_ms;
}

/* Verifies the pending volumes, and keeps those that are still in the archive and not known to be
 * intact. */
static int pending_verify(struct replay *replay)
{
    const struct checkpoint *head = &replay->result->head;
    struct rotation *rotation = replay->result->rotation;
    size_t kept = 0;
    int status = 0;
    for (size_t i = 0; i < rotation->pending_count; i++) {
        uint64_t number = rotation->pending[i];
        if (number >= head->first_volume && number <= head->volume &&
            (status < 0 || (status = volume_verify_alone(replay, (uint32_t)number)) != 0))
            rotation->pending[kept++] = number;
    }
    rotation->pending_count = kept;
    return status < 0 ? status : 0;
}

/* Verifies a volume unless it is pending, and makes it pending if it has changed. */
static int round_step(struct replay *replay, uint64_t number)
{
    struct rotation *rotation = replay->result->rotation;
    if (clock_ms() >= replay->store_due_ms) {
        rotation_store(rotation);
        replay->store_due_ms = clock_ms() + STORE_EVERY_MS;
    }
    int status =
        rotation_is_pending(rotation, number) ? 0 : volume_verify_alone(replay, (uint32_t)number);
    if (status > 0)
        rotation_add_pending(rotation, number);
    return status < 0 ? status : 0;
}

/* A volume is new until it has been verified in its sealed form. The old volumes are taken from the
 * newest to the oldest, so that a rotation ends however fast the archive grows. */
static int round_run(struct replay *replay)
{
    const struct checkpoint *head = &replay->result->head;
    struct rotation *rotation = replay->result->rotation;

    /* The volumes from `mark` on are new, and are all verified. Of the older ones, a round takes
     * `quota`. If the mark is outside the archive, all volumes count as new. */
    if (rotation->mark < head->first_volume || rotation->mark > head->volume)
        rotation->mark = head->first_volume;
    uint64_t now_ms = wall_clock_ms(), first_new = rotation->mark;
    uint64_t quota = kho_min(rotation_begin(rotation, now_ms), first_new - head->first_volume);
    replay->store_due_ms = clock_ms() + STORE_EVERY_MS;

    old_volumes_inspect(replay, now_ms);
    int status = pending_verify(replay);

    for (uint64_t number = first_new; status == 0 && number <= head->volume; number++) {
        status = round_step(replay, number);

        /* Only a sealed volume has a record in `periods`. Any other stays new for the next
         * round. */
        if (status == 0 && number <= replay->periods.count)
            rotation->mark = number + 1;
    }

    /* The cursor wraps around to the newest old volume once it has passed the oldest. */
    for (; status == 0 && quota > 0; quota--) {
        if (rotation->cursor < head->first_volume || rotation->cursor >= first_new)
            rotation->cursor = first_new - 1;
        status = round_step(replay, rotation->cursor);
        rotation->cursor -= status == 0;

        /* Charge each volume at once, so that an interrupted round keeps the rest of its quota. */
        rotation->time_ms += rotation->unit_ms;
    }

    /* A complete round owes no more volumes for the time up to its start. */
    if (status == 0)
        rotation->time_ms = now_ms;
    rotation_store(rotation);
    return status == KHO_ECANCELED ? 0 : status;
}

/* --- The archive ------------------------------------------------------------------------------ */

static int head_verify(struct verification *result)
{
    result->owner = (struct archive_owner){result->crypto, result->signer.name};
    int status = archive_read_head(result->dir, result->crypto, &result->head, &result->signer);

    /* A head without a valid signature is a finding. It is still used, so that the volumes can be
     * verified. */
    if (status != 0 && !status_is_errno(status)) {
        status = archive_read_head(result->dir, NULL, &result->head, NULL);
        if (status == 0)
            change_add(result, "head", "no auditor with a trusted certificate has signed it");
    }
    if (status != 0)
        return status;

    status = archive_head_is_outdated(result->dir, &result->head, &result->owner);
    if (status > 0)
        change_add(result, "head", "it is older than the volumes, and hides the later ones");
    return status < 0 ? status : 0;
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

    /* A log that was never collected has no block in any volume, so only the head shows its gap. */
    struct gap gap;
    for (uint32_t i = 0; i < head->chain_count; i++)
        if (gap_of_chain(head, &head->chains[i], &gap))
            gap_add(verification, gap);

    struct replay replay = {.result = verification};
    status = periods_open(&replay.periods, verification->dir, head, false);
    if (status != 0 && status != -ENOENT)
        change_add(verification, "periods", "it cannot be read (%s)", kho_strerror(status));

    status = maps_verify(&replay);
    if (status == 0)
        status = verification->rotation != NULL ? round_run(&replay) : volumes_verify_all(&replay);
    periods_close(&replay.periods);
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
