/* store_fixture.h: setup and teardown for tests of a store on an in-memory disk. */
#ifndef KHO_TESTS_LIB_NODE_STORE_FIXTURE_H
#define KHO_TESTS_LIB_NODE_STORE_FIXTURE_H

#include "tests/lib/node/store_rig.h"
#include "tests/lib/unit.h"

/* The version counter that corresponds to the rig's initial time. */
static const uint64_t T0 = 1700000000000ull << KHO_COUNTER_TIME_BITS;

/* Sets *state to a rig with an empty disk. */
static inline int setup(void **state)
{
    struct rig *rig = malloc(sizeof *rig);
    assert_non_null(rig);
    rig_init(rig);
    *state = rig;
    return 0;
}

/* Like setup(), but the store will be encrypted. */
static inline int setup_encrypted(void **state)
{
    setup(state);
    rig_encrypt(*state);
    return 0;
}

static inline int teardown(void **state)
{
    rig_fini(*state);
    free(*state);
    return 0;
}

#endif
