/* damage.h: corrupts the files on a simulated disk, while its node is up or down. The used part of
 * a file reaches up to its last non-zero byte.
 *
 * Each function writes what it damaged to the trace, and returns false if there is nothing to
 * damage. `rng` is the fault's own generator. Functions without that parameter are for hand-written
 * test scenarios, and use the simulation's generator. */
#ifndef KHO_TESTS_SIM_DISK_DAMAGE_H
#define KHO_TESTS_SIM_DISK_DAMAGE_H

#include "tests/sim/disk/medium_file.h"

/* Flips a random bit in the used part of a segment. */
bool damage_flip(struct sim *sim, struct kho_random *rng, struct vdisk *disk);
/* Like damage_flip(), but never chooses the newest segment. */
bool damage_flip_sealed(struct sim *sim, struct kho_random *rng, struct vdisk *disk);
/* Makes one or eight sectors of a segment unreadable. With `sealed_only`, it never chooses the
 * newest segment. */
bool damage_unreadable(struct sim *sim, struct kho_random *rng, struct vdisk *disk,
                       bool sealed_only);
/* Flips a bit in the last `len` used bytes of the newest non-empty segment. */
bool damage_flip_log_end(struct sim *sim, struct kho_random *rng, struct vdisk *disk, size_t len);
/* Flips a bit within the first occurrence of `bytes` in any segment. */
bool damage_corrupt_bytes(struct sim *sim, struct vdisk *disk, const void *bytes, size_t len);
/* Writes `len` random bytes beyond the end of the log, into the newest non-empty segment. Their
 * offset is the end of the used part, rounded up to a multiple of 4,096, plus `gap_bytes`. */
bool damage_garbage_after_log(struct sim *sim, struct vdisk *disk, uint64_t gap_bytes, size_t len);
/* Zeroes a random range of the file's used part. The range is the whole used part, its end or a
 * range in its middle, and is usually aligned to sectors. */
bool damage_zero(struct sim *sim, struct kho_random *rng, struct vdisk *disk,
                 struct file_name name);
/* Applies damage_zero() to a random segment. In half of all cases, that is the segment in which the
 * log ends. */
bool damage_zero_segment(struct sim *sim, struct kho_random *rng, struct vdisk *disk);
/* Zeroes the last one to three used pages (of 4,096 bytes) of a segment, usually the one in which
 * the log ends. That looks like an interrupted write. */
bool damage_zero_tail(struct sim *sim, struct kho_random *rng, struct vdisk *disk);
/* Zeroes the manifest's checkpoint and leaves the rest of the file intact. */
bool damage_zero_checkpoint(struct sim *sim, struct vdisk *disk);
/* Truncates a segment within its used part or, with `remove`, deletes it. The node must be down. */
bool damage_shorten(struct sim *sim, struct kho_random *rng, struct vdisk *disk, bool remove);
/* The kinds of damage: a flipped bit, one or eight unreadable sectors, zeros as after a lost write,
 * or bytes from another file. */
enum damage_kind { DAMAGE_BIT, DAMAGE_UNREADABLE, DAMAGE_ZEROS, DAMAGE_OTHER_FILE, DAMAGE_KINDS };
/* Damages the used part of the manifest or the map, but not the manifest's checkpoint. */
bool damage_file(struct sim *sim, struct kho_random *rng, struct vdisk *disk, enum file_kind kind,
                 enum damage_kind damage);
/* Flips a bit or zeroes a sector in one footer of a sealed segment. It does so only if all footers
 * of that segment are still intact. No record is affected. */
bool damage_footer(struct sim *sim, struct kho_random *rng, struct vdisk *disk,
                   const struct medium_owner *owner);
/* Returns the name of the newest non-empty segment and the end of its used part. */
bool damage_find_log_end(const struct vdisk *disk, struct file_name *ret_name, uint64_t *ret_end);

#endif
