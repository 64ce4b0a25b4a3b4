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
 *   idle_host_hurries         a host that may have moved hardly waits for its lookup */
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
