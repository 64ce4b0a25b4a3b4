/* writes.h: reads the writes to one collection from an archive, and finds the periods in which some
 * may be missing. Like a search, it checks no signature. */
#ifndef KHO_CLIENT_TOOLS_OPS_AUDIT_ARCHIVE_WRITES_H
#define KHO_CLIENT_TOOLS_OPS_AUDIT_ARCHIVE_WRITES_H

#include <kho/kho.h>

#include "client/tools/ops/audit/archive/index.h"
#include "client/tools/ops/base/error.h"

/* A hash that identifies a key within its collection. */
struct key_tag {
    uint64_t high, low;
};

enum logged_kind {
    LOGGED_NEW,        /* a put or a delete, whose origin is its ballot */
    LOGGED_OLD_ORIGIN, /* one with KHO_IF_NEWER or KHO_IF_VERSION_KEEP_AGE */
    LOGGED_REWRITE     /* a rewrite or a repair's copy, which changes no value */
};

/* A write that one replica has accepted. It may still have lost its ballot. */
struct logged_write {
    struct key_tag key;
    struct kho_version ballot;
    uint64_t time_ms;
    enum logged_kind kind;
    bool deletes;
    bool by_sweep, by_expiry; /* according to the actor that the client has claimed */
    const void *actor;        /* borrowed */
    size_t actor_len;
    struct audit_client client;
};

struct writes {
    /* The caller sets these, and zeroes the rest. The pointers are borrowed. */
    const char *dir;
    struct kho *client; /* its map has the nodes' zones */
    const struct kho_collection_info *collection;
    struct period period;

    /* Private. */
    struct checkpoint head;
    struct key_scheme scheme;
    struct zone_gaps *zones;
    size_t zone_count;
    uint64_t lost_until_ms; /* the end of the last volume that has expired or is damaged, or 0 */
    bool unaudited;         /* according to the latest map, or the one of the period's end */
    struct next_note *next_notes; /* one for each chain of `head`, during writes_read() */
};

/* Opens the archive. If the period has only just ended, it waits a few seconds for the collector.
 * Returns 0, OPS_EFOREIGN or an error of files.h. Call writes_fini() in any case. */
int writes_open(struct writes *writes, const uint8_t cluster[16], struct ops_error *error);
void writes_fini(struct writes *writes);

/* Returns the tag under which the writes of a key are passed. */
struct key_tag writes_key_tag(const struct writes *writes, const void *key, size_t key_len);

typedef void (*logged_write_fn)(const struct logged_write *write, void *arg);
/* Passes the writes since the period began, and some others, to `visit`, in any order. Of objects,
 * it passes only the heads. A volume that cannot be read counts as a gap in all zones. */
void writes_read(struct writes *writes, logged_write_fn visit, void *arg);

/* The next two functions take a period that does not begin before `writes->period`. Call them after
 * writes_read(). This one returns true if the archive has every entry of the period. */
bool writes_are_gapless(const struct writes *writes, struct period period);
/* Returns true if the period's gaps are in too few zones for a quorum. The archive then has every
 * write that a quorum has accepted in it. The gaps need not overlap, because replicas can accept
 * one write at different times. */
bool writes_are_complete(const struct writes *writes, struct period period);

#endif
