/* map_install.h: makes a committed cluster map the current one (R5). First the map's effects on the
 * manifest are persisted (the cluster id, and the damage marker of a readmission), then the map
 * itself. An encrypted shard then records the map in its manifest (manifest_keys.h). Only then does
 * the map take effect. */
#ifndef KHO_NODE_STORE_STATE_MAP_INSTALL_H
#define KHO_NODE_STORE_STATE_MAP_INSTALL_H

#include "node/store/state/state.h"

struct map_install {
    struct store_state *shared;
    struct atomic_file file;
    bool busy;
    bool awaiting_manifest; /* waiting for manifest `generation` to be durable */
    bool stored;            /* the file "map" is durable */
    uint64_t generation;
    struct map map; /* a copy of the new map; zero during map_install_repeat() */
};

void map_install_init(struct map_install *map_install, struct store_state *shared);
void map_install_fini(struct map_install *map_install);
/* Starts an installation. Returns the same codes as store_map_set(). */
int map_install_start(struct map_install *map_install, const uint8_t *bytes, size_t length,
                      struct kho_now now, bool *ret_done);
/* Writes the current map to its file again, if that is possible now. Nobody waits for the result.
 */
void map_install_repeat(struct map_install *map_install);
/* Handles the result of a manifest write (`status` 0 is success). Returns true if that ends the
 * installation; *ret_status is then as for map_install_completed(). */
bool map_install_manifest_written(struct map_install *map_install, uint64_t generation, int status,
                                  int *ret_status);
/* Handles a completed op of `file`. Returns true if the installation has ended. If *ret_status is
 * 0, the field `map` is durable and the caller must adopt it. */
bool map_install_completed(struct map_install *map_install, struct op *op, int *ret_status);

#endif
