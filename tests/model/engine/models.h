/* models.h: the models. Each contains exactly the rules behind one guarantee. Most model a single
 * key on three nodes, with three replicas and quorums of two. */
#ifndef KHO_TESTS_MODEL_ENGINE_MODELS_H
#define KHO_TESTS_MODEL_ENGINE_MODELS_H

#include "tests/model/engine/engine.h"

extern const struct model model_commits;
extern const struct model model_limits;
extern const struct model model_damage;
extern const struct model model_watermarks;
extern const struct model model_mapchange;
extern const struct model model_authority;
extern const struct model model_ballots;
extern const struct model model_ballots_large;
extern const struct model model_runs;
extern const struct model model_disk_order;
extern const struct model model_attested_rewrite;
extern const struct model model_erasure;
extern const struct model model_erasure_segments;
extern const struct model model_erasure_groups;
extern const struct model model_erasure_ledger;
extern const struct model model_erasure_writer;
extern const struct model model_erasure_hold;
extern const struct model model_clocks;
extern const struct model model_dates;
extern const struct model model_map_time;
extern const struct model model_objects;
extern const struct model model_rollback;
extern const struct model model_snapshots;
extern const struct model model_restarts;
extern const struct model model_relay;
extern const struct model model_locks;

#endif
