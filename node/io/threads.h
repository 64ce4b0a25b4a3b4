/* threads.h: runs the node's shards, one thread each, from start to stop. */
#ifndef KHO_NODE_IO_THREADS_H
#define KHO_NODE_IO_THREADS_H

#include "node/io/loop.h"

struct threads_options {
    /* A template: the index, count, alignment, seed, keyring and cipher are set per shard. */
    struct shard_options shard;
    const struct datadir *datadir; /* opened and locked; borrowed */
    struct io_engine_options engine;
    int listen_fd;                   /* bound, not listening yet; borrowed */
    const char *address;             /* the address of listen_fd */
    const char *description;         /* a description of the node for the "serving on" log line */
    struct credentials *credentials; /* those at startup, or NULL; borrowed until reloaded */
    struct keyring *keyring;         /* the master keys at startup, if any; wiped once copied */
    /* Runs in the calling thread when SIGHUP arrives. If it returns true, all shards apply
     * *ret_tuning. */
    bool (*reload)(void *argument, struct shard_tuning *ret_tuning);
    /* If there are credentials, this runs in the calling thread once per second, and with
     * `requested` set when SIGHUP arrives. It publishes new credentials in the mailboxes. */
    void (*refresh_credentials)(void *argument, bool requested, struct mailboxes *mailboxes);
    /* If there are master keys, this runs after SIGHUP in a thread of its own, so it may block. Two
     * calls never overlap. If it returns true, it has replaced the keys, and all shards switch. */
    bool (*reload_keys)(void *argument, struct keyring *keyring);
    void *reload_argument; /* passed as `argument` to the three callbacks above */
};

/* Recovers the shards and serves until SIGTERM or SIGINT arrives. */
enum loop_exit threads_run(const struct threads_options *options);

#endif
