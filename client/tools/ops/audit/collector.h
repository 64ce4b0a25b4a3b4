/* collector.h: copies the audit logs of all shards into an auditor's archive. */
#ifndef KHO_CLIENT_TOOLS_OPS_AUDIT_COLLECTOR_H
#define KHO_CLIENT_TOOLS_OPS_AUDIT_COLLECTOR_H

#include "client/tools/ops/audit/archive/seal.h"
#include "client/tools/ops/base/observer.h"
#include "client/tools/ops/cluster/connection.h"

/* A notification for the auditor. An event does not stop the collector. */
struct collector_event {
    enum collector_severity { COLLECTOR_INFO, COLLECTOR_WARNING, COLLECTOR_ERROR } severity;
    const char *name; /* stable, such as "chain_broken" */
    int status;
    const struct chain *chain; /* the shard that it concerns, or NULL */
    const struct gap *gap;     /* may be NULL */
    uint32_t expired_volumes;
};

struct collector {
    /* The caller sets these, and zeroes the rest. */
    const char *dir, *certs;
    bool once;             /* stop after the blocks that exist at the start; retry no failure */
    uint32_t retention_s;  /* see writer_expire() */
    uint32_t skip_after_s; /* how long an unreadable block is retried before it is skipped */
    const struct ops_observer *observer; /* gets the progress if `once` is set */
    void (*on_event)(const struct collector_event *event, const char *message);
    bool (*may_continue)(void *arg); /* is polled often, and returns false to stop the collector */
    void *arg;

    /* The caller sets this at any time if `dir` may not be the real archive. Blocks are then still
     * collected, but a node gets no acknowledgement until its log would soon stop the services. */
    bool provisional;

    /* The results of the latest collector_run(). */
    uint64_t blocks, bytes;
    uint64_t breaks; /* see archive_breaks() */
    int shard_error; /* the latest error of a shard */
    /* The checkpoint_position() up to which the nodes may get acknowledgements, or 0. */
    uint64_t position;
    bool damaged;   /* the archive's last volume was missing or truncated */
    bool retryable; /* the failure may be temporary, such as a full disk */

    /* Private. */
    struct connection *connection;
    struct credentials *credentials;
    uint64_t certs_stamp;
    bool other_auditor; /* the files now have another auditor's certificate */
    int lock_fd;
    struct writer writer;
    int error;               /* the writer's error, which ends the collecting */
    struct source **sources; /* one per chain of the writer, in the same order */
    uint32_t source_count, in_flight;
    uint64_t map_hash;
    double committed_s, remind_s;
    bool withholding;    /* `provisional` applies to the open archive */
    double survey_due_s; /* when the nodes are next asked how full their logs are */
    bool surveying;      /* that request is in flight */
    bool finishing;
    struct sealer {
        struct sealing sealing;
        uv_thread_t thread;
        bool running;
        _Atomic bool done;
        int status; /* valid once `done` is set */
    } sealer;
};

/* Loads the auditor's certificate, and locks the archive. Returns 0, KHO_EDENIED for another role,
 * -EBUSY if another collector has the lock, or the error of a file. */
int collector_init(struct collector *collector, struct ops_error *error);
void collector_fini(struct collector *collector);
/* Opens the archive at its last commit, and collects until may_continue() returns false or, with
 * `once`, until each shard has been collected or has failed. Returns 0, or a negative status if the
 * archive cannot be written, the cluster is not secured, or the certificate is now another
 * auditor's. It may be called again if `retryable` is set. */
int collector_run(struct collector *collector, struct connection *connection,
                  struct ops_error *error);
/* Returns true if the current collector_run() call has collected blocks, and all are durable. */
bool collector_has_committed(const struct collector *collector);
/* Like kho_strerror(), for the error of one shard. */
const char *collector_strerror(int status);

#endif
