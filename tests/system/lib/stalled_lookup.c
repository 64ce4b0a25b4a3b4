/* stalled_lookup.c: creates a collection as a restore does, and looks it up while the node stalls.
 *
 *   system_stalled_lookup SEEDS PID
 *
 * PID is that of the cluster's only node. Exits with 0 if the look-up finds the collection. */
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>

#include <uv.h>

#include "client/tools/ops/cluster/collection.h"
#include "client/tools/ops/copy/remote.h"

enum { STALL_MS = 3000 }; /* longer than one refresh of the map waits */

static void resume_later(void *node)
{
    uv_sleep(STALL_MS);
    (void)kill(*(const pid_t *)node, SIGCONT);
}

int main(int argc, char **argv)
{
    if (argc != 3)
        return 2;
    const struct target target = {.seeds = argv[1], .deadline_ms = 60000};
    const struct kho_collection_info settings = {.name = "created", .separator = -1};
    pid_t node = (pid_t)strtol(argv[2], NULL, 10);
    struct remote remote;
    struct ops_error error;
    if (remote_init(&remote, &target, &error) != 0 ||
        collection_create(remote.connection, &settings, false, &error) != 0) {
        (void)fprintf(stderr, "%s\n", error.message);
        return 2;
    }

    uv_thread_t thread;
    if (uv_thread_create(&thread, resume_later, &node) != 0 || kill(node, SIGSTOP) != 0)
        return 2;

    struct kho_collection_info found = {.id = 0};
    const int rc = remote_find(&remote, settings.name, &found);
    (void)uv_thread_join(&thread);
    (void)kill(node, SIGCONT); /* this thread may have stalled before it stopped the node */
    remote_fini(&remote);
    return rc == 0 && found.id != 0 ? 0 : 1;
}
