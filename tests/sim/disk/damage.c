/* damage.c: selects files of a data directory and changes their bytes. */
#include "tests/sim/disk/damage.h"

enum { SEARCH_BYTES = 64 << 10 };

/* Returns the live segments sorted by id, independently of the directory's order. The caller frees
 * the array. */
static struct file_found *list_segments(const struct vdisk *disk, size_t *ret_count)
{
    size_t count = vdisk_list(disk, NULL, 0), kept = 0;
    struct file_found *files = calloc(count + 1, sizeof *files);
    KHO_ASSERT(files != NULL);
    vdisk_list(disk, files, count);
    for (size_t i = 0; i < count; i++)
        if (files[i].name.kind == FILE_SEGMENT && !files[i].name.temporary)
            files[kept++] = files[i];
    for (size_t i = 1; i < kept; i++)
        for (size_t j = i; j > 0 && files[j].name.id < files[j - 1].name.id; j--) {
            struct file_found swap = files[j];
            files[j] = files[j - 1];
            files[j - 1] = swap;
        }
    *ret_count = kept;
    return files;
}

bool damage_find_log_end(const struct vdisk *disk, struct file_name *ret_name, uint64_t *ret_end)
{
    size_t count;
    struct file_found *files = list_segments(disk, &count);
    bool found = false;
    while (count-- > 0 && !found) {
        uint64_t end = vdisk_used_length(disk, files[count].name);
        if (end == 0)
            continue;
        *ret_name = files[count].name;
        *ret_end = end;
        found = true;
    }
    free(files);
    return found;
}

static void flip_bit(struct sim *sim, struct kho_random *rng, struct vdisk *disk,
                     struct file_name name, uint64_t offset)
{
    uint8_t byte;
    KHO_ASSERT(vdisk_peek(disk, name, offset, &byte, 1) == 1);
    byte ^= (uint8_t)(1u << rng_below(rng, 8));
    KHO_ASSERT(vdisk_poke(disk, name, offset, &byte, 1));
    sim_trace(sim, "damage: flipped a bit in segment %llu at %llu", (unsigned long long)name.id,
              (unsigned long long)offset);
    sim_fault(sim, SIM_FAULT_flip);
}

/* Chooses a used offset in a segment. With `sealed_only` it avoids the newest segment, where the
 * log may end. */
static bool pick_offset(struct kho_random *rng, const struct vdisk *disk, bool sealed_only,
                        struct file_name *ret_name, uint64_t *ret_at)
{
    size_t count;
    struct file_found *files = list_segments(disk, &count);
    bool found = false;
    if (count > (sealed_only ? 1u : 0u)) {
        const struct file_found *file = &files[rng_below(rng, count - (sealed_only ? 1 : 0))];
        uint64_t end = vdisk_used_length(disk, file->name);
        *ret_name = file->name;
        found = end > 0;
        if (found)
            *ret_at = rng_below(rng, end);
    }
    free(files);
    return found;
}

bool damage_flip(struct sim *sim, struct kho_random *rng, struct vdisk *disk)
{
    struct file_name name;
    uint64_t at;
    if (!pick_offset(rng, disk, false, &name, &at))
        return false;
    flip_bit(sim, rng, disk, name, at);
    return true;
}

bool damage_flip_sealed(struct sim *sim, struct kho_random *rng, struct vdisk *disk)
{
    struct file_name name;
    uint64_t at;
    if (!pick_offset(rng, disk, true, &name, &at))
        return false;
    flip_bit(sim, rng, disk, name, at);
    return true;
}

bool damage_unreadable(struct sim *sim, struct kho_random *rng, struct vdisk *disk,
                       bool sealed_only)
{
    struct file_name name;
    uint64_t at;
    if (!pick_offset(rng, disk, sealed_only, &name, &at))
        return false;
    size_t len = rng_below(rng, 2) == 0 ? 512 : 4096;
    at &= ~(uint64_t)(len - 1);
    if (!vdisk_make_unreadable(disk, name, at, len))
        return false;
    sim_trace(sim, "damage: %zu bytes of segment %llu at %llu can't be read", len,
              (unsigned long long)name.id, (unsigned long long)at);
    return true;
}

bool damage_flip_log_end(struct sim *sim, struct kho_random *rng, struct vdisk *disk, size_t len)
{
    struct file_name name;
    uint64_t end;
    if (!damage_find_log_end(disk, &name, &end))
        return false;
    flip_bit(sim, rng, disk, name, end - 1 - rng_below(rng, kho_min(end, len)));
    return true;
}

bool damage_corrupt_bytes(struct sim *sim, struct vdisk *disk, const void *bytes, size_t len)
{
    size_t count;
    struct file_found *files = list_segments(disk, &count);
    KHO_ASSERT(len > 0 && len < SEARCH_BYTES);
    uint8_t *part = malloc(2 * SEARCH_BYTES);
    KHO_ASSERT(part != NULL);
    bool found = false;
    for (size_t i = 0; i < count && !found; i++)
        for (uint64_t at = 0; at < files[i].size && !found; at += SEARCH_BYTES) {
            int64_t n = vdisk_peek(disk, files[i].name, at, part, 2 * SEARCH_BYTES);
            const uint8_t *hit = n > 0 ? memmem(part, (size_t)n, bytes, len) : NULL;
            if (hit == NULL)
                continue;
            flip_bit(sim, &sim->rng, disk, files[i].name,
                     at + (uint64_t)(hit - part) + rng_below(&sim->rng, len));
            found = true;
        }
    free(part);
    free(files);
    return found;
}

bool damage_garbage_after_log(struct sim *sim, struct vdisk *disk, uint64_t gap_bytes, size_t len)
{
    struct file_name name;
    uint64_t end;
    if (!damage_find_log_end(disk, &name, &end))
        return false;
    uint8_t *bytes = malloc(len > 0 ? len : 1);
    KHO_ASSERT(bytes != NULL);
    for (size_t i = 0; i < len; i++)
        bytes[i] = (uint8_t)(1 + rng_below(&sim->rng, 255));
    uint64_t at = kho_round_up(end, 4096) + gap_bytes;
    bool done = vdisk_poke(disk, name, at, bytes, len);
    free(bytes);
    sim_trace(sim, "damage: %zu random bytes in segment %llu at %llu", len,
              (unsigned long long)name.id, (unsigned long long)at);
    sim_fault(sim, SIM_FAULT_garbage);
    return done;
}

/* --- Zeros, and files that shrink or vanish --------------------------------------------------- */

static bool zero_range(struct sim *sim, struct vdisk *disk, struct file_name name, uint64_t from,
                       uint64_t to)
{
    static const char *const kinds[] = {
        [FILE_SEGMENT] = "segment", [FILE_MANIFEST] = "manifest", [FILE_MAP] = "map"};
    if (from >= to)
        return false;
    uint8_t *zeros = calloc(1, to - from);
    KHO_ASSERT(zeros != NULL && vdisk_poke(disk, name, from, zeros, to - from));
    free(zeros);
    sim_trace(sim, "damage: %s %llu is zeroed from %llu to %llu", kinds[name.kind],
              (unsigned long long)name.id, (unsigned long long)from, (unsigned long long)to);
    sim_fault(sim, SIM_FAULT_zero);
    return true;
}

bool damage_zero(struct sim *sim, struct kho_random *rng, struct vdisk *disk, struct file_name name)
{
    uint64_t used = vdisk_used_length(disk, name);
    if (used == 0)
        return false;
    /* The upper bound of the length is a random power of two, so that short and long ranges are
     * both common. */
    uint64_t len = 1 + rng_below(rng, kho_min(used, UINT64_C(512) << rng_below(rng, 14)));
    uint64_t shape = rng_below(rng, 8);
    uint64_t from = shape < 5 ? used - len : rng_below(rng, used - len + 1), to = from + len;
    if (shape == 0) {
        from = 0;
    } else if (rng_below(rng, 4) > 0) {
        uint64_t unit = rng_below(rng, 2) == 0 ? 512 : 4096;
        from -= from % unit;
        to = kho_min(kho_round_up(to, unit), used);
    }
    return zero_range(sim, disk, name, from, to);
}

/* Chooses a segment: in half of all cases the one in which the log ends, otherwise any. The log
 * ends in the newest segment that holds more than its header; later ones are only preallocated. */
static bool pick_segment(struct kho_random *rng, const struct vdisk *disk,
                         struct file_name *ret_name)
{
    size_t count;
    struct file_found *files = list_segments(disk, &count);
    if (count > 0) {
        size_t last = count - 1;
        while (last > 0 && vdisk_used_length(disk, files[last].name) <= 4096)
            last--;
        *ret_name = files[rng_below(rng, 2) == 0 ? last : rng_below(rng, count)].name;
    }
    free(files);
    return count > 0;
}

bool damage_zero_segment(struct sim *sim, struct kho_random *rng, struct vdisk *disk)
{
    struct file_name name;
    return pick_segment(rng, disk, &name) && damage_zero(sim, rng, disk, name);
}

bool damage_zero_tail(struct sim *sim, struct kho_random *rng, struct vdisk *disk)
{
    struct file_name name;
    if (!pick_segment(rng, disk, &name))
        return false;
    uint64_t used = vdisk_used_length(disk, name);
    uint64_t from = used - kho_min(used, 4096 * rng_between(rng, 1, 3));
    return zero_range(sim, disk, name, kho_max(from - from % 4096, 4096), used);
}

bool damage_zero_checkpoint(struct sim *sim, struct vdisk *disk)
{
    struct file_name name = {.kind = FILE_MANIFEST};
    uint64_t from = kho_round_up(medium_manifest_length(disk), M_CHECKPOINT_SIZE);
    return from > 0 && zero_range(sim, disk, name, from, vdisk_used_length(disk, name));
}

bool damage_shorten(struct sim *sim, struct kho_random *rng, struct vdisk *disk, bool remove)
{
    struct file_name name;
    if (!pick_segment(rng, disk, &name))
        return false;
    uint64_t size = remove ? 0 : rng_below(rng, vdisk_used_length(disk, name) + 1);
    if (rng_below(rng, 2) == 0)
        size -= size % 4096;
    if (remove)
        vdisk_unlink(disk, name);
    else
        vdisk_truncate(disk, name, size);
    sim_trace(sim, "damage: segment %llu is %s, %llu bytes are left", (unsigned long long)name.id,
              remove ? "removed" : "truncated", (unsigned long long)size);
    sim_fault(sim, remove ? SIM_FAULT_unlink : SIM_FAULT_truncate);
    return true;
}

/* --- Damage that affects no record ------------------------------------------------------------ */

/* Overwrites a range of a file. Returns false if the range does not exist or already has these
 * bytes. */
static bool overwrite_range(struct sim *sim, struct vdisk *disk, struct file_name name, uint64_t at,
                            const uint8_t *bytes, size_t len)
{
    static const char *const kinds[] = {
        [FILE_SEGMENT] = "a footer of segment", [FILE_MANIFEST] = "manifest", [FILE_MAP] = "map"};
    uint8_t before[4096];
    KHO_ASSERT(len <= sizeof before);
    if (vdisk_peek(disk, name, at, before, len) != (int64_t)len || memcmp(before, bytes, len) == 0)
        return false;
    sim_trace(sim, "damage: %s %llu is overwritten at %llu with %zu bytes", kinds[name.kind],
              (unsigned long long)name.id, (unsigned long long)at, len);
    return vdisk_poke_unmarked(disk, name, at, bytes, len);
}

static bool flip_bit_unmarked(struct sim *sim, struct kho_random *rng, struct vdisk *disk,
                              struct file_name name, uint64_t at)
{
    uint8_t byte;
    if (vdisk_peek(disk, name, at, &byte, 1) != 1)
        return false;
    byte ^= (uint8_t)(1u << rng_below(rng, 8));
    return overwrite_range(sim, disk, name, at, &byte, 1);
}

/* Copies `len` bytes from a random offset of a random file whose kind is not `kind`. */
static void read_from_other_file(struct kho_random *rng, const struct vdisk *disk,
                                 enum file_kind kind, uint8_t *to, size_t len)
{
    size_t count = vdisk_list(disk, NULL, 0), others = 0;
    struct file_found *files = calloc(count + 1, sizeof *files);
    KHO_ASSERT(files != NULL);
    vdisk_list(disk, files, count);
    for (size_t i = 0; i < count; i++)
        if (files[i].name.kind != kind)
            files[others++] = files[i];
    if (others > 0) {
        struct file_name name = files[rng_below(rng, others)].name;
        uint64_t units = vdisk_used_length(disk, name) / len + 1;
        vdisk_peek(disk, name, rng_below(rng, units) * len, to, len);
    }
    free(files);
}

bool damage_file(struct sim *sim, struct kho_random *rng, struct vdisk *disk, enum file_kind kind,
                 enum damage_kind damage)
{
    struct file_name name = {.kind = (uint8_t)kind};
    uint8_t bytes[4096] = {0};
    uint64_t used = vdisk_used_length(disk, name);
    if (kind == FILE_MANIFEST)
        used = kho_min(used, medium_manifest_length(disk));
    if (used == 0)
        return false;
    uint64_t at = rng_below(rng, used);
    if (damage == DAMAGE_BIT)
        return flip_bit_unmarked(sim, rng, disk, name, at);
    size_t unit = rng_below(rng, 2) == 0 ? 512 : 4096;
    at &= ~(uint64_t)(unit - 1);
    size_t len = (size_t)kho_min(unit, used - at);
    if (damage == DAMAGE_UNREADABLE) {
        sim_trace(sim, "damage: %s can't be read at %llu", kind == FILE_MAP ? "map" : "manifest",
                  (unsigned long long)at);
        return vdisk_make_unreadable(disk, name, at, len);
    }
    if (damage == DAMAGE_OTHER_FILE)
        read_from_other_file(rng, disk, kind, bytes, unit);
    return overwrite_range(sim, disk, name, at, bytes, len);
}

bool damage_footer(struct sim *sim, struct kho_random *rng, struct vdisk *disk,
                   const struct medium_owner *owner)
{
    static const uint8_t zeros[512];
    struct medium_footer footer;
    if (!medium_pick_footer(disk, owner, rng, &footer))
        return false;
    vdisk_mark_damaged(disk);
    uint64_t at = footer.offset + rng_below(rng, footer.used);
    if (rng_below(rng, 2) == 0)
        return flip_bit_unmarked(sim, rng, disk, footer.name, at);
    return overwrite_range(sim, disk, footer.name, at & ~(uint64_t)511, zeros, sizeof zeros);
}
