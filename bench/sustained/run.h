/* run.h: what the processes of one phase share, and what each of them needs to use the cluster.
 *
 * A struct run lies in shared memory. Each child process writes only its own tally. The parent
 * reads the atomic members at any time, and the others once the child has exited. */
#ifndef KHO_BENCH_SUSTAINED_RUN_H
#define KHO_BENCH_SUSTAINED_RUN_H

#include "bench/sustained/records.h"
#include "bench/util/histogram.h"

#define RUN_COLLECTION "people"

enum {
    RUN_WRITERS = 8,
    RUN_READERS = 4,
    RUN_WORKERS = RUN_WRITERS + RUN_READERS,
    RUN_PROCESSES_MAX = RUN_WORKERS + 1, /* with the consumer */
    RUN_CODES_MAX = 32,                  /* more than the error codes that a call can have */
    RUN_RETRY_MS = 50                    /* the pause of a caller whose call has failed */
};

/* The calls of a consumer or a scan fetch pages. */
enum call_kind { CALL_PUT, CALL_GET, CALL_PAGE, CALL_KINDS };

/* The calls of one kind that have ended in one process. */
struct calls {
    _Atomic uint64_t records; /* that have succeeded */
    _Atomic uint64_t failed;  /* calls in which any record has failed */
    struct {
        int code;
        uint64_t calls;
    } failures[RUN_CODES_MAX];   /* the failed calls, by the code of their first failed record */
    struct histogram latency_ns; /* of all calls, including the failed ones */
};

struct tally {
    struct calls calls[CALL_KINDS];
    uint64_t verdicts[VERDICTS]; /* on the records that were read */
    uint64_t sent_bytes;         /* to all nodes, with the overhead of TLS */
    uint64_t missed;             /* changed records whose last change the feed has not delivered */
    uint64_t lag_ms_max;         /* how far the feed has been behind */
};

/* The parent advances the stage, except that a consumer announces STAGE_RUNNING. */
enum stage {
    STAGE_STARTING,
    STAGE_RUNNING,  /* the workers may start, because a feed would deliver all their writes */
    STAGE_STOPPING, /* the workers must start no more calls */
    STAGE_STOPPED   /* the workers have exited */
};

struct run {
    const struct records *records; /* set before the children start */
    _Atomic enum stage stage;
    struct tally tallies[RUN_PROCESSES_MAX];
};

/* Exits the process with a message unless `status` is 0. `action` completes "cannot ...". */
void run_require(int status, const char *action);
/* Returns zeroed memory that the caller frees, or exits the process. */
void *run_allocate(size_t count, size_t size);

/* Opens the process's only client on the default loop, and waits until it has the map. The client
 * has the default options, apart from KHO_CLUSTER and KHO_CERTS, so the nodes treat it as a
 * service. What the process sends from now on counts in `tally`. Exits the process on failure. */
struct kho *run_connect(struct tally *tally);
/* Closes the client, and waits until it has sent its writes to the lagging replicas. */
void run_disconnect(struct kho *client);

/* Counts a call that has just ended. `began_ns` is from uv_hrtime(), `records` have succeeded, and
 * `status` is 0 or the code of its first failure. */
void run_count_call(struct calls *calls, uint64_t began_ns, size_t records, int status);

#endif
