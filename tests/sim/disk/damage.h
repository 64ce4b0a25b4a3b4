/* damage.h: rot, put into a disk's files while its node is up or down.
 *
 * Each tells in the trace what it hit, and returns false if there is nothing to damage. `dice` are
 * the fault's own; those for scenarios take the simulation's. */
#ifndef KHO_SIM_DAMAGE_H
#define KHO_SIM_DAMAGE_H

#include "tests/sim/disk/medium_file.h"

/* One bit of a byte, chosen by the seed, of a segment's part in use. */
bool damage_flip(struct sim *sim, struct kho_random *dice, struct vdisk *disk);
/* Not in the newest segment. */
bool damage_flip_sealed(struct sim *sim, struct kho_random *dice, struct vdisk *disk);
/* A sector, or eight, of a segment can't be read from now on. */
bool damage_spoil(struct sim *sim, struct kho_random *dice, struct vdisk *disk, bool sealed);
/* One bit of the last `len` bytes in use of the newest segment in use. */
bool damage_flip_end(struct sim *sim, struct kho_random *dice, struct vdisk *disk, size_t len);
/* One bit within the first place where `bytes` lie in a segment. */
bool damage_rot(struct sim *sim, struct vdisk *disk, const void *bytes, size_t len);
/* Random bytes over `len` bytes that begin `behind` bytes behind the last used one (rounded up to
 * 4,096) of the newest segment in use. */
bool damage_scribble(struct sim *sim, struct vdisk *disk, uint64_t behind, size_t len);
/* Zeros over the last `len` bytes of the newest segment in use, as a torn write leaves it. */
bool damage_tear(struct sim *sim, struct vdisk *disk, size_t len);
/* Zeroes a range of the file's part in use: all of it, its end, some sectors or any bytes. */
bool damage_zero(struct sim *sim, struct kho_random *dice, struct vdisk *disk,
                 struct file_name name);
/* Does the same to a segment, in half of all cases to the one in which the log ends. */
bool damage_zero_segment(struct sim *sim, struct kho_random *dice, struct vdisk *disk);
/* Zeroes the last pages of a segment, mostly of the newest. That looks like an interrupted write.
 */
bool damage_zero_tail(struct sim *sim, struct kho_random *dice, struct vdisk *disk);
/* Zeroes the manifest's checkpoint and leaves the rest of the file intact. */
bool damage_zero_checkpoint(struct sim *sim, struct vdisk *disk);
/* Truncates a segment within its part in use, or removes it. The node must be down. */
bool damage_shorten(struct sim *sim, struct kho_random *dice, struct vdisk *disk, bool remove);
/* A bit; a sector or eight that can't be read; zeros, as a write that was lost leaves them; bytes
 * of another file. */
enum damage_way { DAMAGE_BIT, DAMAGE_SPOILT, DAMAGE_ZEROS, DAMAGE_STRANGE, DAMAGE_WAYS };
/* The manifest or the map, somewhere in its part in use, but not in the checkpoint. */
bool damage_file(struct sim *sim, struct kho_random *dice, struct vdisk *disk, enum file_kind kind,
                 enum damage_way way);
/* A footer of a sealed segment that has no damaged one yet: a bit or zeros. No record is hit. */
bool damage_footer(struct sim *sim, struct kho_random *dice, struct vdisk *disk,
                   const struct medium_owner *owner);
/* Where the part in use of the newest segment in use ends. */
bool damage_end(const struct vdisk *disk, struct file_name *ret_name, uint64_t *ret_end);

#endif
