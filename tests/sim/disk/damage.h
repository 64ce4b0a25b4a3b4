/* damage.h: corrupts the files on a simulated disk, while its node is up or down.
 *
 * Each function writes what it damaged to the trace, and returns false if there is nothing to
 * damage. `rng` is the fault's own generator. Functions without that parameter are for scenarios
 * and use the simulation's generator. */
#ifndef KHO_TESTS_SIM_DISK_DAMAGE_H
#define KHO_TESTS_SIM_DISK_DAMAGE_H

#include "tests/sim/disk/medium_file.h"

/* Flips a random bit in the used part of a segment. */
bool damage_flip(struct sim *sim, struct kho_random *rng, struct vdisk *disk);
/* Does the same, but not in the newest segment. */
bool damage_flip_sealed(struct sim *sim, struct kho_random *rng, struct vdisk *disk);
/* Makes one or eight sectors of a segment unreadable. */
bool damage_unreadable(struct sim *sim, struct kho_random *rng, struct vdisk *disk, bool sealed);
/* Flips a bit in the last `len` used bytes of the newest non-empty segment. */
bool damage_flip_end(struct sim *sim, struct kho_random *rng, struct vdisk *disk, size_t len);
/* Flips a bit within the first occurrence of `bytes` in any segment. */
bool damage_corrupt_bytes(struct sim *sim, struct vdisk *disk, const void *bytes, size_t len);
/* Writes `len` random bytes into the newest non-empty segment. They start `behind` bytes after the
 * end of its used part, rounded up to 4,096. */
bool damage_scribble(struct sim *sim, struct vdisk *disk, uint64_t behind, size_t len);
/* Zeroes the last `len` used bytes of the newest non-empty segment, as a torn write would. */
bool damage_tear(struct sim *sim, struct vdisk *disk, size_t len);
/* Zeroes a range of the file's part in use: all of it, its end, some sectors or any bytes. */
bool damage_zero(struct sim *sim, struct kho_random *rng, struct vdisk *disk,
                 struct file_name name);
/* Does the same to a segment, in half of all cases to the one in which the log ends. */
bool damage_zero_segment(struct sim *sim, struct kho_random *rng, struct vdisk *disk);
/* Zeroes the last pages of a segment, mostly of the newest. That looks like an interrupted write.
 */
bool damage_zero_tail(struct sim *sim, struct kho_random *rng, struct vdisk *disk);
/* Zeroes the manifest's checkpoint and leaves the rest of the file intact. */
bool damage_zero_checkpoint(struct sim *sim, struct vdisk *disk);
/* Truncates a segment within its part in use, or removes it. The node must be down. */
bool damage_shorten(struct sim *sim, struct kho_random *rng, struct vdisk *disk, bool remove);
/* The kinds of damage: a flipped bit, one or eight unreadable sectors, zeros as after a lost write,
 * or bytes from another file. */
enum damage_kind { DAMAGE_BIT, DAMAGE_UNREADABLE, DAMAGE_ZEROS, DAMAGE_FOREIGN, DAMAGE_KINDS };
/* Damages the used part of the manifest or the map, but not the manifest's checkpoint. */
bool damage_file(struct sim *sim, struct kho_random *rng, struct vdisk *disk, enum file_kind kind,
                 enum damage_kind how);
/* Flips a bit in, or zeroes a sector of, a footer of a sealed segment whose footers are all intact.
 * No record is affected. */
bool damage_footer(struct sim *sim, struct kho_random *rng, struct vdisk *disk,
                   const struct medium_owner *owner);
/* Returns the name of the newest non-empty segment and the end of its used part. */
bool damage_end(const struct vdisk *disk, struct file_name *ret_name, uint64_t *ret_end);

#endif
