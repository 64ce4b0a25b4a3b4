/* manifest.c: maintains the manifest in memory, and encodes and decodes it. manifest.h describes
 * the format.
 *
 * Changes take effect in memory immediately. store.c writes the file and notifies the waiters when
 * it is durable. Decoding does not trust its input: all counts are first checked against the
 * length. */
#include "node/store/format/manifest.h"

#include "node/base/env.h"
#include "node/store/format/footer.h"
#include "node/store/format/location.h"
#include "node/store/format/manifest_keys.h"

#include <errno.h>

enum {
    AT_CHECKSUMMED = 32,
    AT_BASE_CHECKSUM = 144,
    AT_PROMISE_MARK = 160,
    AT_ERASURE_UNDONE = 176,
    AT_ERASURE_REPEATING = 177,
    AT_DATED_AHEAD = 184,
    AT_RECOMPACT_BELOW = 192,
    AT_ERASURE = 200,
    AT_ENCRYPTED = 248
};
enum { FLAG_RECOVERED = 1, FLAG_SEPARATED = 2, FLAG_SHADOWED = 4, FLAG_COLD = 8 };

static uint32_t bitmap_bytes(uint32_t partitions)
{
    return (uint32_t)kho_round_up((partitions + 7) / 8, 8);
}
static uint32_t marker_bytes(uint32_t partitions)
{
    return MANIFEST_MARKER + bitmap_bytes(partitions);
}

/* --- Lists ------------------------------------------------------------------------------------ */

/* Frees the items. They are wiped first, because those of the segment table contain data keys. */
static void list_release(struct shard_env *env, const struct list *list, size_t item_size)
{
    if (list->items != NULL)
        env_wipe(list->items, list->capacity * item_size);
    env_release(env, list->items, list->capacity * item_size);
}

static void *list_add(struct shard_env *env, struct list *list, size_t item_size)
{
    KHO_ASSERT(list->count <= list->capacity);
    if (list->count == list->capacity) {
        uint32_t capacity = list->capacity == 0 ? 8 : list->capacity * 2;
        void *items = env_allocate(env, capacity * item_size, 0);
        if (items == NULL)
            return NULL;
        if (list->count > 0)
            memcpy(items, list->items, list->count * item_size);
        list_release(env, list, item_size);
        list->items = items;
        list->capacity = capacity;
    }

    void *added = (uint8_t *)list->items + list->count++ * item_size;
    memset(added, 0, item_size);
    return added;
}

static void list_fini(struct shard_env *env, struct list *list, size_t item_size)
{
    list_release(env, list, item_size);
    *list = (struct list){0};
}

/* --- Lifecycle -------------------------------------------------------------------------------- */

void manifest_init(struct manifest *manifest, struct shard_env *env)
{
    *manifest = (struct manifest){.env = env,
                                  .next_segment = 1,
                                  .next_marker = 1,
                                  .oldest = MANIFEST_NO_SLOT,
                                  .newest = MANIFEST_NO_SLOT};
}

void manifest_fini(struct manifest *manifest)
{
    struct shard_env *env = manifest->env;
    if (env == NULL)
        return;
    for (uint32_t i = 0; i < manifest->markers.count; i++)
        env_release(env, manifest_marker(manifest, i)->bits, bitmap_bytes(manifest->partitions));
    for (uint32_t i = 0; i < manifest->segments.count; i++)
        summary_fini(&manifest_segment(manifest, i)->summary, env);
    list_fini(env, &manifest->segments, sizeof(struct segment));
    list_fini(env, &manifest->markers, sizeof(struct damage_marker));
    list_fini(env, &manifest->damages, sizeof(struct damage));
    list_fini(env, &manifest->reclaimed, sizeof(struct reclaimed_file));
    env_release(env, manifest->watermarks, manifest->partitions * sizeof(struct watermark));
    manifest->watermarks = NULL;
}

int manifest_set_partitions(struct manifest *manifest, uint32_t partitions)
{
    KHO_ASSERT(manifest->partitions == 0 && partitions > 0);
    size_t size = partitions * sizeof(struct watermark);
    manifest->watermarks = env_allocate(manifest->env, size, 0);
    if (manifest->watermarks == NULL)
        return -ENOMEM;
    memset(manifest->watermarks, 0, size);
    manifest->partitions = partitions;
    return 0;
}

void manifest_unset_partitions(struct manifest *manifest)
{
    struct shard_env *env = manifest->env;
    for (uint32_t i = 0; i < manifest->markers.count; i++)
        env_release(env, manifest_marker(manifest, i)->bits, bitmap_bytes(manifest->partitions));
    manifest->markers.count = 0;
    env_release(env, manifest->watermarks, manifest->partitions * sizeof(struct watermark));
    manifest->watermarks = NULL;
    manifest->partitions = 0;
    manifest->unknown_markers = 0;
}

/* --- Segments --------------------------------------------------------------------------------- */

int manifest_reserve_slot(struct manifest *manifest, uint32_t *ret_slot)
{
    uint32_t slot = 0, count = manifest->segments.count;
    while (slot < count && manifest_segment(manifest, slot)->state != SEGMENT_FREE)
        slot++;
    if (slot >= LOCATION_SLOTS_MAX)
        return -ENOSPC;
    if (slot == count &&
        list_add(manifest->env, &manifest->segments, sizeof(struct segment)) == NULL)
        return -ENOMEM;
    *manifest_segment(manifest, slot) = (struct segment){.state = SEGMENT_CREATING, .file = -1};
    *ret_slot = slot;
    return 0;
}

void manifest_list_segment(struct manifest *manifest, uint32_t slot, const struct segment *segment)
{
    uint32_t newest = manifest->newest;
    struct segment *listed = manifest_segment(manifest, slot);
    KHO_ASSERT(listed->state == SEGMENT_CREATING);
    *listed = *segment;
    listed->state = SEGMENT_LISTED;
    listed->older = newest;
    listed->newer = MANIFEST_NO_SLOT;

    if (newest == MANIFEST_NO_SLOT) {
        manifest->oldest = slot;
    } else {
        KHO_ASSERT(manifest_segment(manifest, newest)->id < segment->id);
        manifest_segment(manifest, newest)->newer = slot;
    }
    manifest->newest = slot;
    manifest->listed++;
}

int manifest_add_segment(struct manifest *manifest, const struct segment *segment)
{
    uint32_t slot;
    int error = manifest_reserve_slot(manifest, &slot);
    if (error == 0)
        manifest_list_segment(manifest, slot, segment);
    return error;
}

bool manifest_has_segments(const struct manifest *manifest)
{
    for (uint32_t i = 0; i < manifest->segments.count; i++) {
        uint8_t state = manifest_segment(manifest, i)->state;
        if (state == SEGMENT_LISTED || state == SEGMENT_RECLAIMED)
            return true;
    }
    return false;
}

/* Passes the last sequence of a segment of the log on to its predecessor, or else to the base.
 * Recovery would otherwise take the missing commits for lost ones. */
static void bequeath_sequence(struct manifest *manifest, const struct segment *segment)
{
    uint32_t slot = segment->older;
    while (slot != MANIFEST_NO_SLOT && manifest_segment(manifest, slot)->cold)
        slot = manifest_segment(manifest, slot)->older;
    if (slot == MANIFEST_NO_SLOT) {
        manifest->base = segment->last_sequence;
        manifest->base_checksum = segment->last_checksum;
        return;
    }

    struct segment *heir = manifest_segment(manifest, slot);
    KHO_ASSERT(heir->sealed && heir->last_sequence <= segment->last_sequence);
    heir->last_sequence = segment->last_sequence;
    heir->last_checksum = segment->last_checksum;
}

static void unlist(struct manifest *manifest, struct segment *segment)
{
    KHO_ASSERT(segment->state == SEGMENT_LISTED && manifest->listed > 0);
    if (!segment->cold)
        bequeath_sequence(manifest, segment);

    if (segment->older == MANIFEST_NO_SLOT)
        manifest->oldest = segment->newer;
    else
        manifest_segment(manifest, segment->older)->newer = segment->newer;
    if (segment->newer == MANIFEST_NO_SLOT)
        manifest->newest = segment->older;
    else
        manifest_segment(manifest, segment->newer)->older = segment->older;
    manifest->listed--;
}

void manifest_drop_damage(struct manifest *manifest, uint64_t segment)
{
    struct damage *damages = manifest->damages.items;
    uint32_t kept = 0;
    for (uint32_t i = 0; i < manifest->damages.count; i++)
        if (damages[i].segment != segment)
            damages[kept++] = damages[i];
    manifest->damages.count = kept;
}

bool manifest_has_damage(const struct manifest *manifest, uint64_t segment)
{
    const struct damage *damages = manifest->damages.items;
    for (uint32_t i = 0; i < manifest->damages.count; i++)
        if (damages[i].segment == segment && damages[i].length > 0)
            return true;
    return false;
}

uint32_t manifest_damage_count(const struct manifest *manifest)
{
    uint32_t count = 0;
    for (uint32_t i = 0; i < manifest->damages.count; i++)
        count += manifest_damage(manifest, i)->length > 0;
    return count;
}

int manifest_reclaim(struct manifest *manifest, uint32_t slot)
{
    struct segment *segment = manifest_segment(manifest, slot);
    KHO_ASSERT(segment->state == SEGMENT_LISTED && segment->sealed);
    struct reclaimed_file *added = list_add(manifest->env, &manifest->reclaimed, sizeof *added);
    if (added == NULL)
        return -ENOMEM;
    *added = (struct reclaimed_file){segment->id, segment->erase_by};
    unlist(manifest, segment);
    manifest_drop_damage(manifest, segment->id);
    segment->state = SEGMENT_RECLAIMED;
    return 0;
}

/* Returns the index of the id in the reclaimed list, or the list's length if it is absent. */
static uint32_t reclaimed_find(const struct manifest *manifest, uint64_t id)
{
    uint32_t i = 0;
    while (i < manifest->reclaimed.count && manifest_reclaimed(manifest, i)->id != id)
        i++;
    return i;
}

bool manifest_is_reclaimed(const struct manifest *manifest, uint64_t id)
{
    return reclaimed_find(manifest, id) < manifest->reclaimed.count;
}

bool manifest_may_recycle(const struct manifest *manifest, uint64_t id)
{
    return manifest_reclaimed(manifest, reclaimed_find(manifest, id))->erase_by == 0;
}

void manifest_reclaimed_file_gone(struct manifest *manifest, uint64_t id)
{
    struct reclaimed_file *files = manifest->reclaimed.items;
    uint32_t at = reclaimed_find(manifest, id);
    KHO_ASSERT(at < manifest->reclaimed.count);
    files[at] = files[--manifest->reclaimed.count];
}

void manifest_free_slot(struct manifest *manifest, uint32_t slot)
{
    struct segment *segment = manifest_segment(manifest, slot);
    KHO_ASSERT(segment->state == SEGMENT_RECLAIMED || segment->state == SEGMENT_CREATING);
    summary_fini(&segment->summary, manifest->env);
    *segment = (struct segment){.state = SEGMENT_FREE, .file = -1};
}

/* --- Damage ----------------------------------------------------------------------------------- */

bool manifest_damage_known(const struct manifest *manifest, uint64_t segment, uint64_t offset,
                           uint64_t length)
{
    for (uint32_t i = 0; i < manifest->damages.count; i++) {
        const struct damage *d = manifest_damage(manifest, i);
        if (d->segment == segment && offset >= d->offset && offset - d->offset <= d->length &&
            length <= d->length - (offset - d->offset))
            return true;
    }
    return false;
}

void manifest_add_damage(struct manifest *manifest, const struct damage *damage)
{
    if (manifest->damages.count >= MANIFEST_DAMAGES_MAX)
        return;
    struct damage *added = list_add(manifest->env, &manifest->damages, sizeof *added);
    if (added != NULL)
        *added = *damage;
}

bool manifest_cut_damage(struct manifest *manifest, uint64_t segment, uint64_t offset,
                         uint64_t length)
{
    struct list *damages = &manifest->damages;
    uint64_t end = offset + length;
    uint32_t splits = 0, kept = 0, count = damages->count;
    bool cut = false;

    /* Cutting out the middle of a range splits it in two, which needs room for another entry. */
    for (uint32_t i = 0; i < count; i++) {
        const struct damage *d = manifest_damage(manifest, i);
        splits += d->segment == segment && d->offset < offset && damage_end(d) > end;
    }
    if (splits > MANIFEST_DAMAGES_MAX - count)
        return false;

    /* First append the second half of each range that is split, so that a failure leaves the list
     * unchanged. */
    for (uint32_t i = 0; i < count && splits > 0; i++) {
        struct damage after = *manifest_damage(manifest, i);
        if (after.segment != segment || after.offset >= offset || damage_end(&after) <= end)
            continue;
        after.length = damage_end(&after) - end;
        after.offset = end;
        struct damage *added = list_add(manifest->env, damages, sizeof *added);
        if (added == NULL) {
            damages->count = count;
            return false;
        }
        *added = after;
    }

    /* Each overlapping range is then removed or trimmed. A split one keeps its first half. */
    for (uint32_t i = 0; i < damages->count; i++) {
        struct damage d = *manifest_damage(manifest, i);
        uint64_t to = damage_end(&d);
        if (d.segment == segment && d.offset < end && to > offset) {
            cut = true;
            if (d.offset >= offset && to <= end)
                continue;
            if (d.offset < offset) {
                d.length = offset - d.offset;
            } else {
                d.offset = end;
                d.length = to - end;
            }
        }
        *manifest_damage(manifest, kept++) = d;
    }
    damages->count = kept;
    return cut;
}

/* --- Damage markers --------------------------------------------------------------------------- */

static bool marker_hides_versions(const struct damage_marker *marker)
{
    return marker->kind != WIRE_MARKER_SUSPECT && !marker->versions_known;
}

static struct damage_marker *marker_add(struct manifest *manifest)
{
    uint32_t bytes = bitmap_bytes(manifest->partitions);
    KHO_ASSERT(manifest->partitions > 0);
    if (manifest->markers.count >= MANIFEST_MARKERS_MAX)
        return NULL;

    uint8_t *bits = env_allocate(manifest->env, bytes, 0);
    if (bits == NULL)
        return NULL;
    struct damage_marker *marker = list_add(manifest->env, &manifest->markers, sizeof *marker);
    if (marker == NULL) {
        env_release(manifest->env, bits, bytes);
        return NULL;
    }

    memset(bits, 0, bytes);
    marker->bits = bits;
    return marker;
}

void manifest_raise_erasure_generation(struct manifest *manifest)
{
    if (manifest->erasure.generation == 0)
        return;
    manifest->erasure.generation++;
    manifest->erasure.raised_in = manifest->generation + 1;
}

struct damage_marker *manifest_open_marker(struct manifest *manifest, uint8_t kind, uint64_t epoch,
                                           uint64_t now_ms, bool versions_known)
{
    /* A damaged shard may have lost a tombstone, and could accept an erased value again (R14.3). */
    if (!KHO_MUTATION(generation_ignores_damage))
        manifest_raise_erasure_generation(manifest);

    /* A repair clears a marker only in a later epoch than the marker's own (R2), so new damage can
     * share only a marker of the same epoch. */
    for (uint32_t i = 0; i < manifest->markers.count; i++) {
        struct damage_marker *e = manifest_marker(manifest, i);
        if (e->kind == kind && e->epoch == epoch && e->versions_known == versions_known)
            return e;
    }

    struct damage_marker *e = marker_add(manifest);
    if (e == NULL)
        return NULL;
    e->id = manifest->next_marker++;
    e->kind = kind;
    e->epoch = epoch;
    e->opened_ms = now_ms;
    e->versions_known = versions_known;
    manifest->unknown_markers += marker_hides_versions(e);
    return e;
}

void manifest_marker_set(struct manifest *manifest, struct damage_marker *marker,
                         uint32_t partition)
{
    KHO_ASSERT(partition < manifest->partitions);
    if (manifest_marker_has(marker, partition))
        return;
    marker->bits[partition / 8] |= (uint8_t)(1u << (partition % 8));
    marker->partition_count++;
}

struct damage_marker *manifest_marker_find(const struct manifest *manifest, uint64_t id)
{
    for (uint32_t i = 0; i < manifest->markers.count; i++)
        if (manifest_marker(manifest, i)->id == id)
            return manifest_marker(manifest, i);
    return NULL;
}

bool manifest_marker_clear(struct manifest *manifest, uint64_t id, uint32_t partition)
{
    struct damage_marker *e = manifest_marker_find(manifest, id);
    if (e == NULL || partition >= manifest->partitions || !manifest_marker_has(e, partition))
        return false;

    e->bits[partition / 8] &= (uint8_t)~(1u << (partition % 8));
    if (--e->partition_count > 0)
        return true;

    manifest->unknown_markers -= marker_hides_versions(e);
    env_release(manifest->env, e->bits, bitmap_bytes(manifest->partitions));
    uint32_t at = (uint32_t)(e - (struct damage_marker *)manifest->markers.items);
    memmove(e, e + 1, (manifest->markers.count - at - 1) * sizeof *e);
    manifest->markers.count--;
    return true;
}

uint64_t manifest_unknown_marker(const struct manifest *manifest, uint32_t partition)
{
    if (manifest->unknown_markers == 0 || partition >= manifest->partitions)
        return 0;
    for (uint32_t i = 0; i < manifest->markers.count; i++) {
        const struct damage_marker *e = manifest_marker(manifest, i);
        if (marker_hides_versions(e) && manifest_marker_has(e, partition))
            return e->id;
    }
    return 0;
}

uint64_t manifest_marker_of(const struct manifest *manifest, uint32_t partition)
{
    uint64_t id = manifest_unknown_marker(manifest, partition);
    for (uint32_t i = 0; id == 0 && i < manifest->markers.count; i++) {
        const struct damage_marker *e = manifest_marker(manifest, i);
        if (partition < manifest->partitions && manifest_marker_has(e, partition))
            id = e->id;
    }
    return id;
}

bool manifest_suspect(const struct manifest *manifest)
{
    for (uint32_t i = 0; i < manifest->markers.count; i++)
        if (manifest_marker(manifest, i)->kind == WIRE_MARKER_SUSPECT)
            return true;
    return false;
}

/* --- Encoding and decoding -------------------------------------------------------------------- */

static uint32_t count_watermarks(const struct manifest *manifest)
{
    uint32_t count = 0;
    for (uint32_t p = 0; p < manifest->partitions; p++)
        count +=
            manifest->watermarks[p].counter != 0 || manifest->watermarks[p].purge_generation != 0;
    return count;
}

static uint64_t envelope_bytes(const struct manifest *m)
{
    return manifest_encrypts(m) ? manifest_keys_length(m->listed) : 0;
}

/* Returns the bytes of the file that `envelope` (the encrypted list of keys) authenticates. */
static struct crypto_bytes authenticated_part(const uint8_t *file, const uint8_t *envelope)
{
    return (struct crypto_bytes){file + AT_CHECKSUMMED, (size_t)(envelope - file) - AT_CHECKSUMMED};
}

size_t manifest_length(const struct manifest *manifest)
{
    return MANIFEST_HEADER + envelope_bytes(manifest) +
           (size_t)manifest->listed * MANIFEST_SEGMENT +
           (size_t)manifest->markers.count * marker_bytes(manifest->partitions) +
           (size_t)manifest->damages.count * MANIFEST_DAMAGE +
           (size_t)count_watermarks(manifest) * MANIFEST_WATERMARK +
           (size_t)manifest->reclaimed.count * MANIFEST_RECLAIMED;
}

static struct kho_id manifest_checksum(const uint8_t *bytes, size_t length)
{
    struct kho_id id;
    XXH128_canonical_t canonical;
    uint64_t seed = XXH3_64bits(bytes, 16);
    XXH128_canonicalFromHash(
        &canonical, XXH3_128bits_withSeed(bytes + AT_CHECKSUMMED, length - AT_CHECKSUMMED, seed));
    memcpy(id.bytes, canonical.digest, 16);
    return id;
}

/* Returns the percentage of the segment's stored bytes that compaction wrote, rounded down.
 * Decoding rounds the bytes up, so that the percentage does not fall with each restart. */
static uint8_t copied_percent(const struct segment *s)
{
    return (uint8_t)(s->stored > 0 ? s->copied_bytes * 100 / s->stored : 0);
}

static uint8_t *encode_lists(const struct manifest *manifest, uint8_t *p)
{
    /* manifest.h gives the offsets. The caller has zeroed the buffer, so the fields that are
     * skipped, such as most of an unsealed segment, are 0. */
    const struct segment *s;
    for (uint32_t i = manifest->oldest; i != MANIFEST_NO_SLOT; i = s->newer) {
        s = manifest_segment(manifest, i);
        kho_store64(p, s->id);
        kho_store64(p + 8, s->size);
        kho_store32(p + 16, s->alignment);
        p[20] = s->sealed;
        p[22] = (uint8_t)(kho_min(s->loose_bytes, s->size) * 100 / s->size);
        p[23] = (uint8_t)(s->has_shadowed * FLAG_SHADOWED | s->cold * FLAG_COLD);

        if (s->sealed || s->cold) {
            p[21] = copied_percent(s);
            p[23] |= (uint8_t)(s->recovered * FLAG_RECOVERED |
                               (s->sealed && s->separated) * FLAG_SEPARATED);
            kho_store64(p + 24, s->end);
            kho_store64(p + 32, s->last_sequence);
            kho_store32(p + 40, s->footer);
            kho_store32(p + 44, s->footer_bytes);
            memcpy(p + 48, s->last_checksum.bytes, 16);
            kho_store64(p + 64, s->stored);
            kho_store64(p + 72, s->logical_bytes);
            for (size_t k = 0; k < s->summary.count; k++)
                kho_store32(p + 96 + 4 * k, s->summary.entries[k].collection);
        }

        kho_store64(p + 80, s->checked_ms);
        kho_store64(p + 88, s->erase_by);
        p += MANIFEST_SEGMENT;
    }

    for (uint32_t i = 0; i < manifest->markers.count; i++) {
        const struct damage_marker *e = manifest_marker(manifest, i);
        kho_store64(p, e->id);
        p[8] = e->kind;
        kho_store64(p + 16, e->epoch);
        kho_store64(p + 24, e->opened_ms);
        memcpy(p + MANIFEST_MARKER, e->bits, bitmap_bytes(manifest->partitions));
        p += marker_bytes(manifest->partitions);
    }

    for (uint32_t i = 0; i < manifest->damages.count; i++, p += MANIFEST_DAMAGE) {
        const struct damage *d = manifest_damage(manifest, i);
        kho_store64(p, d->segment);
        kho_store64(p + 8, d->offset);
        kho_store64(p + 16, d->length);
        kho_store64(p + 24, d->marker);
        kho_store64(p + 32, d->found_ms);
    }

    for (uint32_t i = 0; i < manifest->partitions; i++) {
        const struct watermark *f = &manifest->watermarks[i];
        if (f->counter == 0 && f->purge_generation == 0)
            continue;
        kho_store32(p, i);
        kho_store64(p + 8, f->counter);
        kho_store64(p + 16, f->purge_generation);
        p += MANIFEST_WATERMARK;
    }

    for (uint32_t i = 0; i < manifest->reclaimed.count; i++, p += MANIFEST_RECLAIMED)
        kho_store64(p, manifest_reclaimed(manifest, i)->id);
    return p;
}

static void encode_erasure(const struct manifest *m, uint8_t *to)
{
    to[AT_ERASURE_UNDONE] = m->erasure.undone;
    to[AT_ERASURE_REPEATING] = m->erasure.repeating;
    kho_store64(to + AT_RECOMPACT_BELOW, m->recompact_below);
    kho_store64(to + AT_ERASURE, m->erasure.generation);
    kho_store64(to + AT_ERASURE + 8, m->erasure.boundary);
    kho_store64(to + AT_ERASURE + 16, m->erasure.gained_epoch);
    kho_store64(to + AT_ERASURE + 24, m->erasure.started_ms);
    kho_store64(to + AT_ERASURE + 32, m->erasure.running_ms);
    kho_store64(to + AT_ERASURE + 40, m->erasure.waiting_ms);
}

/* Decodes the erasure fields, or returns false if they are invalid. `next_segment` must be set. */
static bool decode_erasure(struct manifest *m, const uint8_t *from)
{
    struct manifest_erasure *e = &m->erasure;
    m->recompact_below = kho_load64(from + AT_RECOMPACT_BELOW);
    *e = (struct manifest_erasure){.generation = kho_load64(from + AT_ERASURE),
                                   .boundary = kho_load64(from + AT_ERASURE + 8),
                                   .gained_epoch = kho_load64(from + AT_ERASURE + 16),
                                   .started_ms = kho_load64(from + AT_ERASURE + 24),
                                   .running_ms = kho_load64(from + AT_ERASURE + 32),
                                   .waiting_ms = kho_load64(from + AT_ERASURE + 40),
                                   .undone = from[AT_ERASURE_UNDONE] == 1,
                                   .repeating = from[AT_ERASURE_REPEATING] == 1};
    uint64_t latest_ms = kho_max(e->started_ms, kho_max(e->running_ms, e->waiting_ms));
    return kho_max(m->recompact_below, e->boundary) <= m->next_segment &&
           kho_max(e->generation, latest_ms) <= MONOTONIC_MAX &&
           (e->generation != 0 || (e->boundary | e->gained_epoch | latest_ms) == 0);
}

void manifest_encode(const struct manifest *m, uint8_t *to)
{
    size_t length = manifest_length(m);
    memset(to, 0, length);
    kho_store32(to, MANIFEST_MAGIC);
    kho_store16(to + 4, MANIFEST_FORMAT);
    kho_store64(to + 8, length);
    memcpy(to + 32, m->identity.cluster.bytes, 16);
    memcpy(to + 48, m->identity.incarnation.bytes, 16);
    kho_store32(to + 64, m->identity.shard);
    kho_store32(to + 68, m->shard_count);
    kho_store64(to + 72, m->generation);
    kho_store64(to + 80, m->durable);
    kho_store64(to + 88, m->next_segment);
    kho_store64(to + 96, m->next_marker);
    kho_store64(to + 104, m->readmitted);
    kho_store32(to + 112, m->partitions);
    kho_store32(to + 116, m->listed);
    kho_store32(to + 120, m->markers.count);
    kho_store32(to + 124, m->damages.count);
    kho_store32(to + 128, count_watermarks(m));
    kho_store32(to + 132, m->reclaimed.count);
    kho_store64(to + 136, m->base);
    memcpy(to + AT_BASE_CHECKSUM, m->base_checksum.bytes, 16);
    kho_store64(to + AT_PROMISE_MARK, m->promise_mark);
    kho_store64(to + AT_DATED_AHEAD, m->dated_ahead_ms);
    kho_store32(to + 168, m->stamp);
    kho_store32(to + 172, m->cleared_epoch);

    encode_erasure(m, to);
    to[AT_ENCRYPTED] = manifest_encrypts(m);

    uint8_t *end = encode_lists(m, to + MANIFEST_HEADER);
    KHO_ASSERT((size_t)(end - to) + envelope_bytes(m) == length);

    /* The envelope authenticates the header's fields and the lists, and the checksum covers the
     * envelope, so these two come last. */
    if (manifest_encrypts(m))
        manifest_keys_encode(m, authenticated_part(to, end), end);
    struct kho_id checksum = manifest_checksum(to, length);
    memcpy(to + 16, checksum.bytes, 16);
}

static bool footer_valid(const struct segment *s)
{
    if (s->footer == 0)
        return s->footer_bytes == 0;
    return s->sealed && s->footer >= segment_start(s->alignment) && s->footer % s->alignment == 0 &&
           s->footer_bytes % s->alignment == 0 && s->footer_bytes > 0 &&
           s->footer_bytes <= FOOTER_BYTES_MAX && (uint64_t)s->footer + s->footer_bytes <= s->end;
}

static int decode_segments(struct manifest *manifest, const uint8_t **p, uint32_t count)
{
    uint64_t previous_id = 0, last = manifest->base;
    for (uint32_t i = 0; i < count; i++, *p += MANIFEST_SEGMENT) {
        /* An unsealed segment counts as recovered, because it may hold torn commits of any
         * collection (R14.4). So does a cold one, although it is sealed from now on. */
        bool cold = ((*p)[23] & FLAG_COLD) != 0;
        struct segment s = {
            .id = kho_load64(*p),
            .size = kho_load64(*p + 8),
            .alignment = kho_load32(*p + 16),
            .sealed = (*p)[20] == 1 || cold,
            .cold = cold,
            .end = kho_load64(*p + 24),
            .last_sequence = kho_load64(*p + 32),
            .footer = kho_load32(*p + 40),
            .footer_bytes = kho_load32(*p + 44),
            .stored = kho_load64(*p + 64),
            .logical_bytes = kho_load64(*p + 72),
            .checked_ms = kho_load64(*p + 80),
            .erase_by = kho_load64(*p + 88),
            .recovered = ((*p)[23] & FLAG_RECOVERED) != 0 ||
                         ((*p)[20] != 1 && !(cold && KHO_MUTATION(cold_summary_trusted))),
            .separated = ((*p)[23] & FLAG_SEPARATED) != 0,
            .has_shadowed = ((*p)[23] & FLAG_SHADOWED) != 0,
            .file = -1,
        };

        /* The summary's list ends at the first zero, which is the id of no collection. */
        for (size_t k = 0; k < SUMMARY_ENTRIES && kho_load32(*p + 96 + 4 * k) != 0; k++)
            summary_add(&s.summary, kho_load32(*p + 96 + 4 * k));

        /* The file has these two amounts only as percentages. Rounding up keeps them from falling
         * with each restart. */
        s.copied_bytes = (s.stored * kho_min((*p)[21], 100) + 99) / 100;
        s.loose_bytes = (s.size * kho_min((*p)[22], 100) + 99) / 100;
        memcpy(s.last_checksum.bytes, *p + 48, 16);

        bool id_valid = s.id > previous_id && s.id < manifest->next_segment;
        bool size_valid =
            s.size >= SEGMENT_UNIT && s.size <= SEGMENT_BYTES_MAX && s.size % SEGMENT_UNIT == 0;
        bool alignment_valid =
            s.alignment >= SECTOR && s.alignment <= 65536 && (s.alignment & (s.alignment - 1)) == 0;
        if (!id_valid || !size_valid || !alignment_valid || (*p)[20] > 1 || s.stored > UINT32_MAX)
            return KHO_EMALFORMED;

        /* A boundary marks only segments below it, and none is above the latest boundary
         * (R14.4). */
        if (s.erase_by != 0 && (s.erase_by <= s.id || s.erase_by > manifest->erasure.boundary))
            return KHO_EMALFORMED;
        if (s.sealed &&
            (s.end < segment_start(s.alignment) || s.end > s.size || s.end % s.alignment != 0))
            return KHO_EMALFORMED;
        bool is_sealed_in_log = s.sealed && !s.cold;
        if (!footer_valid(&s) || (s.sealed && s.last_sequence > MONOTONIC_MAX) ||
            (is_sealed_in_log && s.last_sequence < last))
            return KHO_EMALFORMED;

        last = is_sealed_in_log ? s.last_sequence : last;
        int error = manifest_add_segment(manifest, &s);
        if (error != 0)
            return error;
        previous_id = s.id;
    }
    return 0;
}

static int decode_markers(struct manifest *manifest, const uint8_t **p, uint32_t count)
{
    uint32_t bytes = bitmap_bytes(manifest->partitions);
    for (uint32_t i = 0; i < count; i++) {
        struct damage_marker *e = marker_add(manifest);
        if (e == NULL)
            return -ENOMEM;

        e->id = kho_load64(*p);
        e->kind = (*p)[8];
        e->epoch = kho_load64(*p + 16);
        e->opened_ms = kho_load64(*p + 24);
        memcpy(e->bits, *p + MANIFEST_MARKER, bytes);

        for (uint32_t b = 0; b < bytes; b++)
            e->partition_count += (uint32_t)__builtin_popcount(e->bits[b]);

        /* The bits that pad the bitmap must be zero. */
        for (uint32_t b = manifest->partitions; b < bytes * 8; b++)
            if (manifest_marker_has(e, b))
                return KHO_EMALFORMED;

        if (e->id == 0 || e->id >= manifest->next_marker || e->partition_count == 0 ||
            e->kind < WIRE_MARKER_SUSPECT || e->kind > WIRE_MARKER_WIPED)
            return KHO_EMALFORMED;

        /* `versions_known` is not stored, so after a restart the partitions of each marker report
         * unknown, unless it only marks the shard as suspect. */
        manifest->unknown_markers += marker_hides_versions(e);
        *p += MANIFEST_MARKER + bytes;
    }
    return 0;
}

static int decode_reclaimed(struct manifest *manifest, const uint8_t *p, uint32_t count)
{
    for (uint32_t i = 0; i < count; i++, p += MANIFEST_RECLAIMED) {
        uint64_t id = kho_load64(p);
        if (id == 0 || id >= manifest->next_segment || manifest_is_reclaimed(manifest, id))
            return KHO_EMALFORMED;
        struct reclaimed_file *added = list_add(manifest->env, &manifest->reclaimed, sizeof *added);
        if (added == NULL)
            return -ENOMEM;

        /* The file's mark is not stored, so assume the lowest boundary that could have set it. */
        *added = (struct reclaimed_file){id, id < manifest->erasure.boundary ? id + 1 : 0};
    }
    return 0;
}

static int decode_remaining_lists(struct manifest *manifest, const uint8_t *p, uint32_t damages,
                                  uint32_t watermarks, uint32_t reclaimed)
{
    for (uint32_t i = 0; i < damages; i++, p += MANIFEST_DAMAGE) {
        struct damage d = {
            .segment = kho_load64(p),
            .offset = kho_load64(p + 8),
            .length = kho_load64(p + 16),
            .marker = kho_load64(p + 24),
            .found_ms = kho_load64(p + 32),
        };
        struct damage *added = list_add(manifest->env, &manifest->damages, sizeof d);
        if (added == NULL)
            return -ENOMEM;
        *added = d;
    }

    for (uint32_t i = 0; i < watermarks; i++, p += MANIFEST_WATERMARK) {
        uint32_t partition = kho_load32(p);
        if (partition >= manifest->partitions)
            return KHO_EMALFORMED;
        manifest->watermarks[partition] = (struct watermark){
            .counter = kho_load64(p + 8), .purge_generation = kho_load64(p + 16)};
    }

    return decode_reclaimed(manifest, p, reclaimed);
}

/* Verifies the file's checksum and format. Returns the offset of the envelope (the encrypted list
 * of keys), or 0 if the file has no envelope. A negative result is an error. */
static int file_check(const uint8_t *from, size_t available)
{
    if (available < AT_CHECKSUMMED || kho_load32(from) != MANIFEST_MAGIC)
        return KHO_EMALFORMED;
    uint64_t length = kho_load64(from + 8);
    if (length < AT_CHECKSUMMED || length > available || length > MANIFEST_LENGTH_MAX)
        return KHO_EMALFORMED;

    /* The checksum comes first, so that corruption is not reported as another format. Another
     * format may have a shorter header, so that length is checked last. */
    struct kho_id checksum = manifest_checksum(from, length);
    if (memcmp(checksum.bytes, from + 16, 16) != 0)
        return KHO_ECHECKSUM;
    uint16_t format = kho_load16(from + 4);
    if (format < MANIFEST_FORMAT_MIN || format > MANIFEST_FORMAT)
        return KHO_EVERSION;
    if (length < MANIFEST_HEADER)
        return KHO_EMALFORMED;

    if (from[AT_ENCRYPTED] == 0)
        return 0;

    /* The envelope ends at `length`, and has a key per segment. Offset 116 holds their number. */
    uint64_t envelope = manifest_keys_length(kho_load32(from + 116));
    return MANIFEST_HEADER + envelope <= length ? (int)(length - envelope) : KHO_EMALFORMED;
}

int manifest_key_id(const uint8_t *from, size_t length, struct kho_id *ret_id)
{
    int envelope = file_check(from, length);
    if (envelope <= 0)
        return envelope;
    *ret_id = envelope_key_id(from + envelope);
    return 1;
}

/* Returns true if the header's numbers are in range, so that those that grow cannot overflow. */
static bool header_numbers_valid(const struct manifest *m)
{
    return m->shard_count != 0 && m->next_segment != 0 && m->generation <= MONOTONIC_MAX &&
           m->durable <= MONOTONIC_MAX && m->base <= MONOTONIC_MAX &&
           m->next_segment <= MONOTONIC_MAX && m->next_marker <= MONOTONIC_MAX &&
           m->readmitted <= MONOTONIC_MAX && m->promise_mark <= KHO_COUNTER_MAX;
}

/* Decodes a verified file whose header and lists take `length` bytes. */
static int decode_plain_part(struct manifest *m, const uint8_t *from, uint64_t length)
{
    memcpy(m->identity.cluster.bytes, from + 32, 16);
    memcpy(m->identity.incarnation.bytes, from + 48, 16);
    m->identity.shard = kho_load32(from + 64);
    m->shard_count = kho_load32(from + 68);
    m->generation = kho_load64(from + 72);
    m->durable = kho_load64(from + 80);
    m->next_segment = kho_load64(from + 88);
    m->next_marker = kho_load64(from + 96);
    m->readmitted = kho_load64(from + 104);
    m->stamp = kho_load32(from + 168);
    m->cleared_epoch = kho_load32(from + 172);
    uint32_t partitions = kho_load32(from + 112), segments = kho_load32(from + 116);
    uint32_t markers = kho_load32(from + 120), damages = kho_load32(from + 124);
    uint32_t watermarks = kho_load32(from + 128), reclaimed = kho_load32(from + 132);
    m->base = kho_load64(from + 136);
    memcpy(m->base_checksum.bytes, from + AT_BASE_CHECKSUM, 16);
    m->promise_mark = kho_load64(from + AT_PROMISE_MARK);
    m->dated_ahead_ms = kho_load64(from + AT_DATED_AHEAD);
    if (!decode_erasure(m, from))
        return KHO_EMALFORMED;

    uint64_t expected_length =
        MANIFEST_HEADER + (uint64_t)segments * MANIFEST_SEGMENT +
        (uint64_t)markers * marker_bytes(partitions) + (uint64_t)damages * MANIFEST_DAMAGE +
        (uint64_t)watermarks * MANIFEST_WATERMARK + (uint64_t)reclaimed * MANIFEST_RECLAIMED;
    bool counts_valid = partitions <= KHO_PARTITIONS_MAX && markers <= MANIFEST_MARKERS_MAX &&
                        damages <= MANIFEST_DAMAGES_MAX;
    if (!counts_valid || expected_length != length || !header_numbers_valid(m))
        return KHO_EMALFORMED;

    /* The first map brings both the cluster's id and the partitions. Until then, all lists are
     * empty. */
    bool before_first_map = partitions == 0;
    bool has_entries = segments + markers + damages + watermarks + reclaimed > 0;
    if (before_first_map != kho_id_is_zero(&m->identity.cluster) ||
        (before_first_map && has_entries))
        return KHO_EMALFORMED;

    int error = partitions > 0 ? manifest_set_partitions(m, partitions) : 0;
    const uint8_t *p = from + MANIFEST_HEADER;
    if (error == 0)
        error = decode_segments(m, &p, segments);
    if (error == 0)
        error = decode_markers(m, &p, markers);
    return error != 0 ? error : decode_remaining_lists(m, p, damages, watermarks, reclaimed);
}

int manifest_decode(struct manifest *m, const uint8_t *from, size_t available)
{
    int envelope = file_check(from, available);
    if (envelope < 0)
        return envelope;

    /* A shard with a master key refuses an unencrypted manifest, or an attacker could substitute
     * files of their own. */
    if (envelope == 0 && manifest_encrypts(m) && !KHO_MUTATION(plaintext_accepted))
        return KHO_EWRONGKEY;

    uint64_t length = kho_load64(from + 8);
    int error = decode_plain_part(m, from, envelope > 0 ? (uint64_t)envelope : length);
    if (error == 0 && envelope > 0)
        error = manifest_keys_decode(m, authenticated_part(from, from + envelope), from + envelope);
    if (error != 0)
        return error;

    m->old_format = kho_load16(from + 4) < MANIFEST_FORMAT;

    /* Without a valid checkpoint, the manifest is still usable. The offset 0 makes the store
     * replace the whole file instead of updating it in place. */
    size_t at = kho_round_up(length, MANIFEST_CHECKPOINT);
    m->checkpoint_damaged =
        at + MANIFEST_CHECKPOINT > available || !manifest_checkpoint_decode(m, from + at);
    m->checkpoint_offset = m->checkpoint_damaged ? 0 : at;
    return 0;
}
