/* driver_bugs.h: the mutations of the drivers, which the simulator does not run. The compiler
 * includes this header first in second builds of their unit tests, in which the environment
 * variable KHO_MUTATION selects one. CMakeLists.txt names the test that must detect each.
 *
 *   one_handshake_thread      one thread performs all handshakes of a node
 *   handshakes_beyond_quota   the number of those threads ignores the CPU quota
 *   restart_not_behind        a node that has just started does not expect its clients
 *   backlog_not_behind        a node does not report the handshakes that wait
 *   behind_for_ever           a node still reports them long after its start
 *   slow_lookup_awaited       a connection never uses a host's earlier addresses during a lookup
 *   connected_host_waits      a host that is in use waits for its lookup as long as any other
 *   idle_host_hurries         a host that may have moved hardly waits for its lookup
 *   short_yield_counts        a shard takes interrupts for other tasks that need its CPU
 *   one_stall_is_contention   one stall of the machine makes a shard's CPU count as contended
 *   contended_for_ever        a shard's CPU still counts as contended long afterwards
 *   idle_stay_active          connections still count as active after a pause
 *   lone_client_not_polled    a shard on a contended CPU does not even poll for a single client
 *   disk_coalesced            a completion of the disk waits for further completions
 *   file_not_locked           a node does not lock the files that it writes
 *   lock_not_awaited          a starting node does not wait for those locks
 *   any_file_system           a node runs on btrfs and ZFS
 *   write_passes_its_key      a delete passes a waiting put of its key in a queue, and the reverse
 *   waiting_keys_forgotten    a queue forgets the waiting keys when their table grows
 *   blocked_delete_holds_line later deletes wait behind one that waits for a put
 *   map_waits_behind_puts     a new collection or an erasure's receipt waits behind puts */
#ifndef KHO_TESTS_MUTATION_DRIVER_BUGS_H
#define KHO_TESTS_MUTATION_DRIVER_BUGS_H

#include <stdbool.h>
#include <stdlib.h>
#include <string.h>

#define KHO_MUTATION(name) mutation_enabled(#name)

static inline bool mutation_enabled(const char *name)
{
    const char *enabled = getenv("KHO_MUTATION");
    return enabled != NULL && strcmp(enabled, name) == 0;
}

#endif
