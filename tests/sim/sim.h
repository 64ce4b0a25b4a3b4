/* sim.h: virtual time, the event queue, the trace and the hash of a run.
 *
 * The simulator is one thread, and every event is a function call at a point in virtual time.
 * Events with the same time run in the order in which they were scheduled, so the seed determines
 * every byte of a run. The run's hash covers the network bytes, the disk bytes and the outcomes of
 * calls, with their times. It covers no text, so a change that only renames or rewords leaves it
 * unchanged. */
#ifndef KHO_TESTS_SIM_SIM_H
#define KHO_TESTS_SIM_SIM_H

#include <internal/base/base.h>
#include <internal/base/hash.h>
#include <internal/proto/version.h>

#define SIM_US 1000ull
#define SIM_MS (1000 * SIM_US)
#define SIM_S  (1000 * SIM_MS)

typedef void (*sim_callback)(void *owner, uint64_t arg);

struct sim_event {
    uint64_t at_ns;
    uint64_t order;
    sim_callback call;
    void *owner;
    uint64_t arg;
};

/* The classes of faults that are injected and counted: X(name). Each name also seeds a random
 * stream, so renaming a class changes the runs. */
#define SIM_FAULTS(X)                                                                              \
    /* processes */                                                                                \
    X(kill)                                                                                        \
    X(kill_step)                                                                                   \
    X(power)                                                                                       \
    X(site_power)                                                                                  \
    X(zone_power)                                                                                  \
    X(stop)                                                                                        \
    X(restart)                                                                                     \
    X(pause)                                                                                       \
    X(long_pause)                                                                                  \
    X(client_crash)                                                                                \
    X(bad_request)                                                                                 \
    X(cancel)                                                                                      \
    X(clock_jump)                                                                                  \
    X(clock_hour)                                                                                  \
    X(clock_decade)                                                                                \
    X(clock_back)                                                                                  \
    X(clock_slow)                                                                                  \
    X(clock_all)                                                                                   \
    X(overload)                                                                                    \
    X(wipe)                                                                                        \
    X(swap)                                                                                        \
    X(clone)                                                                                       \
    /* disks */                                                                                    \
    X(unsynced_kept)                                                                               \
    X(unsynced_lost)                                                                               \
    X(torn_512)                                                                                    \
    X(torn_4096)                                                                                   \
    X(garbage)                                                                                     \
    X(dir_entry_lost)                                                                              \
    X(stale)                                                                                       \
    X(lost_write)                                                                                  \
    X(misdirected_write)                                                                           \
    X(misdirected_read)                                                                            \
    X(flip)                                                                                        \
    X(zero)                                                                                        \
    X(latent)                                                                                      \
    X(read_error)                                                                                  \
    X(write_error)                                                                                 \
    X(sync_error)                                                                                  \
    X(no_space)                                                                                    \
    X(short_read)                                                                                  \
    X(short_write)                                                                                 \
    X(slow_disk)                                                                                   \
    X(manifest_corrupt)                                                                            \
    X(rollback)                                                                                    \
    X(emptied)                                                                                     \
    X(map_corrupt)                                                                                 \
    X(truncate)                                                                                    \
    X(unlink)                                                                                      \
    X(footer_corrupt)                                                                              \
    /* the network */                                                                              \
    X(delay)                                                                                       \
    X(latency)                                                                                     \
    X(reorder)                                                                                     \
    X(drop)                                                                                        \
    X(half_drop)                                                                                   \
    X(partition)                                                                                   \
    X(one_way)                                                                                     \
    X(slow_reader)                                                                                 \
    X(crowd)                                                                                       \
    X(cut)                                                                                         \
    /* admins */                                                                                   \
    X(repair)                                                                                      \
    X(collection)                                                                                  \
    X(member)                                                                                      \
    X(join)                                                                                        \
    X(leave)                                                                                       \
    X(more_replicas)                                                                               \
    X(replicas_cancelled)                                                                          \
    /* etcd as map authority */                                                                    \
    X(authority_to_etcd)                                                                           \
    X(authority_to_node)                                                                           \
    X(etcd_away)                                                                                   \
    X(etcd_slow)                                                                                   \
    X(etcd_lost)                                                                                   \
    X(etcd_late)                                                                                   \
    X(etcd_race)                                                                                   \
    X(etcd_watch)                                                                                  \
    X(etcd_stale)                                                                                  \
    /* encryption, the audit log and erasure */                                                    \
    X(wrong_key)                                                                                   \
    X(new_key)                                                                                     \
    X(auditor_away)                                                                                \
    X(legal_hold)

enum sim_fault {
#define SIM_FAULT_ENUM(name) SIM_FAULT_##name,
    SIM_FAULTS(SIM_FAULT_ENUM)
#undef SIM_FAULT_ENUM
        SIM_FAULT_COUNT
};

struct sim {
    uint64_t seed;
    uint64_t now_ns;
    struct kho_random rng; /* for code without its own generator, such as scenarios */
    struct sim_event *heap;
    size_t heap_count, heap_capacity;
    uint64_t next_order;
    uint64_t steps;
    uint64_t hash;    /* of everything that sim_hash_add() was given */
    bool print_trace; /* print the trace to stdout */
    /* Receives each trace line; NULL is allowed. Neither this nor `print_trace` affects the
     * hash. */
    void (*on_trace)(void *on_trace_arg, uint64_t now_ns, const char *line);
    void *on_trace_arg;
    bool failed;
    char failure[512];
    uint64_t faults[SIM_FAULT_COUNT];
};

void sim_init(struct sim *sim, uint64_t seed, bool print_trace);
void sim_fini(struct sim *sim);
/* These schedule `call`, after `delay_ns` or at the time `at_ns`. An event cannot be cancelled.
 * `owner` and `arg` must therefore still be valid when it runs, or `arg` must let the callback
 * detect that the event is stale. */
void sim_after(struct sim *sim, uint64_t delay_ns, sim_callback call, void *owner, uint64_t arg);
void sim_at(struct sim *sim, uint64_t at_ns, sim_callback call, void *owner, uint64_t arg);
/* Runs the next event. Returns false if there is none or the run has failed. */
bool sim_step(struct sim *sim);
/* Runs until `*done` is set or until the time `until_ns`, and returns `*done`. If `done` is NULL,
 * it runs until that time and returns false. */
bool sim_run(struct sim *sim, uint64_t until_ns, const bool *done);

void sim_trace(struct sim *sim, const char *format, ...) __attribute__((format(printf, 2, 3)));
/* Adds a number and the current time to the run's hash. */
void sim_hash_add(struct sim *sim, uint64_t value);
/* Overwrites and frees a buffer that a core borrowed for one call. A later read then gets wrong
 * data, even without a sanitizer. */
void sim_free_poisoned(void *bytes, size_t len);
/* Marks the run as failed. Only the first message is kept. */
void sim_fail(struct sim *sim, const char *format, ...) __attribute__((format(printf, 2, 3)));
void sim_fault(struct sim *sim, enum sim_fault fault);
const char *sim_fault_name(enum sim_fault fault);

/* Initialises the random stream of one component. The stream depends only on the seed, `name` and
 * `number`, so adding a fault does not change what the other faults do. */
void sim_rng(const struct sim *sim, const char *name, uint64_t number, struct kho_random *ret_rng);
/* Returns a uniform number in [0, bound). */
uint64_t rng_below(struct kho_random *rng, uint64_t bound);
/* Returns a uniform number in [low, high]. */
uint64_t rng_between(struct kho_random *rng, uint64_t low, uint64_t high);
/* Returns true with a probability of `ppm` parts per million. */
bool rng_chance(struct kho_random *rng, uint64_t ppm);
/* Returns a delay with a long tail: most are near `typical_ns`, and a few are 100 times as long. */
uint64_t rng_delay(struct kho_random *rng, uint64_t typical_ns);

#endif
