/* local.h: a cluster of some nodes on this machine, of the bench's own: started and stopped by the
 * command line ('kho local') that lies beside the bench's own program, or in PATH. */
#ifndef KHO_BENCH_LOCAL_H
#define KHO_BENCH_LOCAL_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include <sys/types.h>

#include "bench/util/proc_stats.h"

enum { LOCAL_NODES_MAX = 16 };

struct local {
    char kho[4096]; /* the program */
    char dir[4096]; /* the nodes' folders */
    bool up;
    char cluster[2048]; /* HOST:PORT,… */
    size_t node_count;
    struct {
        char name[64];
        pid_t pid;
    } nodes[LOCAL_NODES_MAX];
};

/* So many nodes, 1 to 9, of that much memory each ("2G"). Their data goes into a new directory
 * inside `parent`, so an existing cluster is never touched. If `parent` is NULL, it is $TMPDIR or
 * /var/tmp. 0, or -1 with a sentence on stderr; then nothing is left running. */
int local_up(struct local *local, const char *parent, unsigned nodes, unsigned shards,
             const char *memory);
/* Memory for that many records, whose values the cache holds up to `cached_bytes`: text for
 * local_up in `to`, of at least 32 bytes. Returns `to`. */
char *local_memory(char *to, uint64_t records, uint64_t cached_bytes);
/* What the nodes have used together. */
struct process_usage local_usage(const struct local *local);
/* Stops the nodes and removes their data. With `keep`, it prints where the data is instead. */
void local_down(struct local *local, bool keep);

#endif
