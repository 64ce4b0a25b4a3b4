/* runner.c: drives a store one op at a time (see runner.h). */
#include "tests/crash/runner.h"

#include "node/store/state/state.h"

#include <stdio.h>

void runner_options(struct shard_options *options, uint32_t alignment, uint32_t commits_max)
{
    struct rig rig;
    rig_init(&rig);
    *options = rig.options;
    rig_fini(&rig);
    options->segment_bytes = 1u << 20;
    options->alignment = alignment;
    options->commits_max = commits_max;
    options->memory_max = 64u << 20;
    options->footer_entries = 9;
    options->compact_dead_percent = 50;
}

static void moment(struct runner *runner)
{
    if (!runner->over && runner->moment != NULL && !runner->moment(runner, runner->argument))
        runner->over = true;
}

static void events(struct runner *runner)
{
    struct shard_env *env = &runner->env;
    while (env->event_count > 0) {
        if (runner->verbose)
            fprintf(stderr, "  %s\n", env->events[env->event_head].text);
        env->event_head = (env->event_head + 1) % KHO_COUNT_OF(env->events);
        env->event_count--;
    }
}

static void begin(struct runner *runner, const struct shard_options *options)
{
    struct file_found files[MEMORY_FILES];
    runner->options = *options;
    runner->options.cipher = &runner->cipher.cipher;
    env_init(&runner->env, options->memory_max, options->seed);
    int error = store_create(&runner->options, &runner->env, &runner->store);
    KHO_ASSERT(error == 0);
    size_t count = medium_list(&runner->disk.medium, files, MEMORY_FILES);
    KHO_ASSERT(count <= MEMORY_FILES);
    store_start(runner->store, files, count, runner->now);
    auditor_start(&runner->auditor, &runner->options, &runner->env, files, count);
}

void runner_start_on(struct runner *runner, const struct shard_options *options, struct disk *disk,
                     uint64_t seed)
{
    memset(runner, 0, sizeof *runner);
    runner->disk = *disk;
    memset(disk, 0, sizeof *disk);
    runner->now = (struct kho_now){.mono_ns = 1000000000, .wall_ms = 1700000000000};
    kho_random_init(&runner->rng, seed);
    fake_cipher_init(&runner->cipher, seed);
    begin(runner, options);
}

void runner_start(struct runner *runner, const struct shard_options *options,
                  const struct medium *image, bool plain, uint64_t seed)
{
    struct disk disk;
    disk_init(&disk, image, plain);
    runner_start_on(runner, options, &disk, seed);
}

static void destroy_store(struct runner *runner)
{
    store_destroy(runner->store);
    auditor_fini(&runner->auditor);
    runner->store = NULL;
    runner->in_flight_count = 0;
    KHO_ASSERT(runner->env.memory_bytes == 0);
}

void runner_fini(struct runner *runner)
{
    destroy_store(runner);
    disk_fini(&runner->disk);
}

/* --- Steps ------------------------------------------------------------------------------------ */

static void ended(struct runner *runner, struct op *op)
{
    struct store_done done;
    if (op->owner == OP_OWNER_AUDIT) {
        auditor_completed(&runner->auditor, op, runner->now);
        moment(runner); /* a block may have become durable */
        return;
    }
    store_completed(runner->store, op, runner->now);
    while (runner->map_busy && store_next_done(runner->store, &done)) {
        KHO_ASSERT(done.kind == STORE_DONE_MAP && done.status == 0);
        runner->map_busy = false;
    }
    if (runner->oracle != NULL && oracle_acknowledge(runner->oracle, runner->store))
        moment(runner);
}

/* Submits the queued ops to the disk. Ops that cannot affect what a power cut leaves, such as
 * reads, complete at once. */
static void pump(struct runner *runner)
{
    struct queue *link;
    bool serves = store_phase(runner->store) == STORE_READY;
    store_step_end(runner->store, runner->now);
    auditor_step(&runner->auditor, serves ? store_map(runner->store) : NULL, runner->now);
    while (!runner->over && (link = queue_pop(&runner->env.outbox)) != NULL) {
        struct op *op = KHO_CONTAINER_OF(link, struct op, link);
        if (disk_submit(&runner->disk, op)) {
            KHO_ASSERT(runner->in_flight_count < RUNNER_IN_FLIGHT_MAX);
            runner->in_flight[runner->in_flight_count++] = op;
            moment(runner);
        } else {
            ended(runner, op);
        }
    }
    events(runner);
}

bool runner_step(struct runner *runner)
{
    if (runner->over)
        return false;
    pump(runner);
    /* An op that completed at once may have left the audit log with more to do. */
    if (!runner->over && runner->in_flight_count == 0 && runner->auditor.log != NULL &&
        runner->auditor.log->phase == AUDIT_STOPPING)
        pump(runner);
    if (runner->over || runner->in_flight_count == 0)
        return false;
    uint64_t at = kho_random_next(&runner->rng) % runner->in_flight_count;
    for (uint32_t i = 0;
         i < runner->in_flight_count && runner->in_flight[at]->purpose == runner->slow; i++)
        at = (at + 1) % runner->in_flight_count;
    struct op *op = runner->in_flight[at];
    runner->in_flight[at] = runner->in_flight[--runner->in_flight_count];
    disk_complete(&runner->disk, op);
    moment(runner);
    if (!runner->over)
        ended(runner, op);
    return !runner->over;
}

void runner_run(struct runner *runner)
{
    while (runner_step(runner))
        ;
    /* The last completion may have queued more ops. */
    if (!runner->over && !queue_empty(&runner->env.outbox))
        runner_run(runner);
}

void runner_recover(struct runner *runner)
{
    while ((store_phase(runner->store) == STORE_STARTING || auditor_starting(&runner->auditor)) &&
           runner_step(runner))
        ;
    events(runner);
}

void runner_advance(struct runner *runner, uint64_t ms)
{
    if (runner->over)
        return;
    runner->now.mono_ns += ms * 1000000;
    runner->now.wall_ms += ms;
    store_tick(runner->store, runner->now);
    runner_run(runner);
}

void runner_restart(struct runner *runner)
{
    if (runner->over)
        return;
    store_stop(runner->store, runner->now);
    runner_run(runner);
    auditor_stop(&runner->auditor, runner->now);
    runner_run(runner);
    if (runner->over)
        return;
    KHO_ASSERT(store_phase(runner->store) == STORE_STOPPED);
    destroy_store(runner);
    begin(runner, &runner->options);
    runner_run(runner);
    KHO_ASSERT(runner->over || store_phase(runner->store) == STORE_READY);
}

void runner_map(struct runner *runner, uint64_t epoch)
{
    bool done = false;
    if (runner->over)
        return;
    rig_map_build(&runner->oracle->rig, epoch, 0, 1);
    int status = store_map_set(runner->store, runner->oracle->rig.map,
                               runner->oracle->rig.map_bytes, runner, 0, runner->now, &done);
    KHO_ASSERT(status == 0);
    runner->map_busy = !done;
}

bool runner_read(struct runner *runner, struct store_read *read)
{
    struct store_done done;
    if (store_read(runner->store, read, runner->now))
        return true;
    for (uint32_t i = 0; i < 1000; i++) {
        pump(runner);
        if (store_next_done(runner->store, &done))
            return done.kind == STORE_DONE_READ && done.read == read;
    }
    return false;
}
