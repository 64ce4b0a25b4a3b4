/* hunt.c: selects moments and surviving items, and checks each recovery (see hunt.h). */
#include "tests/crash/hunt.h"

#include "node/base/blank_manifest.h"
#include "node/store/state/state.h"

#include <stdio.h>

enum {
    EXHAUSTIVE_MAX = 11, /* up to this many items, all subsets are tried */
    /* Limit on all-but-one choices, single-item choices and 512-byte prefixes. */
    SAMPLE_MAX = 256,
    /* Up to this many pending name changes, all their subsets are tried, each once with all pending
     * file data and once with none. */
    NAMES_EXHAUSTIVE_MAX = 6,
    RANDOM = 512,          /* number of random subsets */
    SETTINGS = 20,         /* rounds needed to use every combination of settings */
    IDLE_ROUNDS_MAX = 100, /* stop after this many consecutive rounds without a new state */
    ROUNDS_MAX = 10000,    /* per story */
    SHOWN_MAX = 20,        /* violations that are printed */
    TWICE_EVERY = 16,      /* in one state of this many, the power also fails during recovery */
    SECOND_EVERY = 16,     /* in one state of this many, the recovered shard writes and restarts */
    KILL_EVERY = 4,        /* at one moment of this many, the process is killed */
    AUDIT_BYTES = 256 << 10,    /* with this limit, an audit file ends after 8 KiB */
    EXTRA_KEY = ORACLE_KEYS - 1 /* the key that is written only after a recovery */
};

struct item {
    uint32_t first, count; /* range of pending units */
    bool name, ended;
};

struct items {
    struct item *at;
    uint32_t count, capacity, names;
    bool *chosen;
};

/* --- Choices ---------------------------------------------------------------------------------- */

static void items_make(struct items *items, const struct disk *disk, uint32_t grain)
{
    items->count = items->names = 0;
    if (items->capacity < disk->count) {
        items->capacity = disk->count * 2;
        items->at = realloc(items->at, items->capacity * sizeof *items->at);
        items->chosen = realloc(items->chosen, items->capacity * sizeof *items->chosen);
        KHO_ASSERT(items->at != NULL && items->chosen != NULL);
    }
    for (uint32_t i = 0; i < disk->count; i++) {
        const struct unit *u = &disk->pending[i];
        const struct unit *before = i > 0 ? u - 1 : NULL;
        bool joined = grain == 1 && before != NULL && u->kind == UNIT_SECTOR &&
                      before->kind == UNIT_SECTOR && before->op == u->op &&
                      before->file == u->file && before->sector / 8 == u->sector / 8;
        if (joined) {
            items->at[items->count - 1].count++;
            continue;
        }
        items->at[items->count++] =
            (struct item){.first = i, .count = 1, .name = u->kind == UNIT_NAME, .ended = u->ended};
        items->names += u->kind == UNIT_NAME;
    }
}

static uint64_t sample_size(uint32_t count)
{
    return kho_min(count, SAMPLE_MAX);
}

/* Returns the number of mandatory choices, which come first and are tried at every tested moment:
 * all completed items, and every prefix from none to all. */
static uint64_t mandatory(uint32_t count)
{
    return 2 + (uint64_t)count;
}

static uint64_t choices(const struct items *items)
{
    uint32_t n = items->count;
    if (n <= EXHAUSTIVE_MAX)
        return mandatory(n) + (1ull << n);
    uint64_t names = items->names <= NAMES_EXHAUSTIVE_MAX ? 2ull << items->names : 0;
    return mandatory(n) + 2 * sample_size(n) + names + RANDOM;
}

static void choose_names(struct items *items, uint64_t mask)
{
    for (uint32_t i = 0, name = 0; i < items->count; i++) {
        bool bytes = (mask & 1) != 0;
        items->chosen[i] = items->at[i].name ? (mask >> (1 + name++) & 1) != 0 : bytes;
    }
}

static void choose_random(struct items *items, uint64_t seed)
{
    struct kho_random rng;
    kho_random_init(&rng, seed);
    static const uint64_t shares[] = {8, 2, 14};
    uint64_t share = shares[kho_random_next(&rng) % KHO_COUNT_OF(shares)];
    for (uint32_t i = 0; i < items->count; i++)
        items->chosen[i] = kho_random_next(&rng) % 16 < share;
}

/* Sets `items->chosen` for the items that survive the power cut in choice number `choice`. */
static void choose(struct items *items, uint64_t choice, uint64_t seed)
{
    uint32_t n = items->count;
    uint64_t part = sample_size(n),
             names = items->names <= NAMES_EXHAUSTIVE_MAX ? 2ull << items->names : 0;
    if (choice < mandatory(n)) {
        for (uint32_t i = 0; i < n; i++)
            items->chosen[i] = choice == 0 ? items->at[i].ended : i + 1 < choice;
        return;
    }
    choice -= mandatory(n);
    if (n <= EXHAUSTIVE_MAX) {
        for (uint32_t i = 0; i < n; i++)
            items->chosen[i] = (choice >> i & 1) != 0;
        return;
    }
    if (choice < 2 * part) {
        /* If there are many items, take an evenly spaced sample. */
        uint64_t at = (choice % part * n + seed % n) / part % n;
        for (uint32_t i = 0; i < n; i++)
            items->chosen[i] = choice < part ? i != at : i == at;
        return;
    }
    choice -= 2 * part;
    if (choice < names)
        choose_names(items, choice);
    else
        choose_random(items, seed + choice);
}

/* Describes the sectors of the log that survive a power cut. */
struct survivors {
    uint64_t op;     /* the write of the last surviving sector */
    bool has_header; /* the first sector of that write has survived */
    /* Bytes of a commit or footer have survived without its header. Recovery cannot tell that
     * from damage, so it may report a suspect tail (R3). */
    bool header_lost;
};

/* Applies a pending unit to the image. Pass the units in the order of their ops. */
static void survivors_add(struct survivors *survivors, const struct unit *unit,
                          struct medium *image)
{
    disk_apply(unit, image);
    if (unit->kind != UNIT_SECTOR || !unit->log)
        return;
    survivors->has_header = unit->first || (survivors->has_header && unit->op == survivors->op);
    survivors->op = unit->op;
    survivors->header_lost |= !survivors->has_header && !unit->zero;
}

/* --- Known states ----------------------------------------------------------------------------- */

/* Records a state, and returns true if it must be checked. A state counts as distinct only once,
 * but it is checked again in a later round, or if more writes have been acknowledged since it was
 * last seen. */
static bool state_new(struct hunt *hunt, uint64_t hash)
{
    if (hash == 0)
        hash = 1;
    uint64_t level = hunt->at.round << 32 | (hunt->oracle.acknowledged + hunt->trail.durable);
    uint64_t at = hash & (hunt->known_capacity - 1);
    while (hunt->known[at] != 0 && hunt->known[at] != hash)
        at = (at + 1) & (hunt->known_capacity - 1);
    bool fresh = hunt->known[at] == 0;
    bool look = fresh || hunt->levels[at] != level;
    hunt->known[at] = hash;
    hunt->levels[at] = level;
    hunt->distinct += fresh;
    KHO_ASSERT(hunt->distinct < hunt->known_capacity / 2);
    return look;
}

/* --- Checks ----------------------------------------------------------------------------------- */

static void violation(struct hunt *hunt, const char *what, int64_t detail)
{
    if (hunt->violations++ >= SHOWN_MAX || (hunt->lies && !hunt->replay))
        return;
    printf("violation: %s (%lld)\n  kho-crash-states --story %s --seed %llu%s --replay "
           "%llu:%llu:%u:%llu\n",
           what, (long long)detail, hunt->story, (unsigned long long)hunt->seed,
           hunt->encrypted ? " --encrypted" : "", (unsigned long long)hunt->at.round,
           (unsigned long long)hunt->at.moment, hunt->at.grain,
           (unsigned long long)hunt->at.choice);
    fflush(stdout);
}

/* Reads only the key of a large record that `whole` has read. Returns what is wrong, or NULL. */
static const char *key_read_check(struct runner *runner, const struct store_read *whole)
{
    struct store_read read = {.collection = whole->collection,
                              .partition = whole->partition,
                              .hash = whole->hash,
                              .needs_value = store_needs_no_value};
    if (!runner_read(runner, &read))
        return "a read of a key did not complete";

    const struct record *a = &whole->record, *b = &read.record;
    bool same = read.status == 0 && read.state == whole->state && b->value == NULL &&
                kho_bytes_equal(a->key, a->key_len, b->key, b->key_len) &&
                kho_id_equal(&a->hash, &b->hash) && version_compare(a->version, b->version) == 0;
    store_read_end(runner->store, &read);
    return same ? NULL : "a read of a key differs from the read of its record";
}

/* Checks the damage markers and every key of a store whose recovery has finished, and reports each
 * violation. Returns false if the store did not start or a read did not complete. */
static bool store_check(struct hunt *hunt, struct runner *runner, bool may_suspect)
{
    struct wire_marker markers[4];
    hunt->recoveries++;
    if (store_phase(runner->store) != STORE_READY) {
        violation(hunt, "the shard did not start", store_phase(runner->store));
        return false;
    }
    const char *audit_wrong = auditor_check_head(&runner->auditor, &hunt->trail);
    if (audit_wrong != NULL)
        violation(hunt, audit_wrong, 0);
    uint32_t open = store_markers(runner->store, markers, KHO_COUNT_OF(markers));
    for (uint32_t i = 0; i < kho_min(open, KHO_COUNT_OF(markers)); i++)
        if (markers[i].kind != WIRE_MARKER_SUSPECT)
            violation(hunt, "a power cut created a damage marker", markers[i].kind);
    if (open > 0 && !may_suspect)
        violation(hunt, "the shard reports a suspect tail without cause", open);
    hunt->suspects += store_suspect(runner->store);
    for (uint32_t i = 0; i < ORACLE_KEYS; i++) {
        const struct oracle_key *k = &hunt->oracle.keys[i];
        struct store_read read = {.collection = k->key.collection,
                                  .partition = k->key.partition,
                                  .hash = k->key.hash,
                                  .key = k->key.key,
                                  .key_len = k->key.key_len};
        if (k->count == 0 || store_map(runner->store) == NULL) {
            if (k->acknowledged > 0)
                violation(hunt, "the cluster map was lost", i);
            continue;
        }
        if (!runner_read(runner, &read)) {
            violation(hunt, "a read did not complete", i);
            return false;
        }
        const char *wrong = oracle_check(&hunt->oracle, i, &read);
        if (hunt->reads_acknowledge)
            oracle_observed(&hunt->oracle, i, &read);
        if (wrong == NULL && read.status == 0 && read.record.raw_len > BLOCK_RAW_MAX)
            wrong = key_read_check(runner, &read);
        store_read_end(runner->store, &read);
        if (wrong != NULL)
            violation(hunt, wrong, i);
    }
    return true;
}

static void run_all(void *runner)
{
    runner_run(runner);
}

static void start_new_shard(struct runner *runner, const struct shard_options *options,
                            uint64_t seed)
{
    struct medium image = {0};
    uint8_t sector[INODE_SECTOR] = {0};
    blank_manifest_encode(&options->incarnation, options->shard, sector);
    medium_put(&image, (struct file_name){.kind = FILE_MANIFEST}, sector, sizeof sector);
    runner_start(runner, options, &image, false, seed);
    medium_clear(&image);
}

static void image_check(struct hunt *hunt, const struct medium *image, bool may_suspect)
{
    struct runner runner;
    runner_start(&runner, &hunt->options, image, true, 1);
    runner.verbose = hunt->replay;
    runner_recover(&runner);
    if (store_check(hunt, &runner, may_suspect)) {
        const char *wrong = auditor_check_chain(&runner.auditor, &hunt->trail, run_all, &runner);
        if (wrong != NULL)
            violation(hunt, wrong, 0);
    }
    runner_fini(&runner);
}

/* --- A power cut during recovery -------------------------------------------------------------- */

struct twice {
    struct hunt *hunt;
    struct kho_random rng;
    bool may_suspect;
};

static bool twice_moment(struct runner *runner, void *argument)
{
    struct twice *twice = argument;
    struct hunt *hunt = twice->hunt;
    if (kho_random_next(&twice->rng) % 4 != 0)
        return true;
    struct medium image = {0};
    disk_stable_image(&runner->disk, &image);
    uint64_t share = kho_random_next(&twice->rng) % 5;
    struct survivors survivors = {0};
    for (uint32_t i = 0; i < runner->disk.count; i++)
        if (kho_random_next(&twice->rng) % 4 < share)
            survivors_add(&survivors, &runner->disk.pending[i], &image);
    hunt->tries++;
    hunt->twice++;
    /* runner_recover() also waits for the audit log, so the store may already be writing commits.
     * A write of the recovery itself must never leave a suspect tail. */
    bool header_lost = survivors.header_lost && store_phase(runner->store) == STORE_READY;
    if (state_new(hunt, disk_image_hash(&image)))
        image_check(hunt, &image, twice->may_suspect || header_lost);
    medium_clear(&image);
    return true;
}

static void cut_twice(struct hunt *hunt, const struct medium *image, bool may_suspect,
                      uint64_t seed)
{
    struct runner runner;
    struct twice twice = {.hunt = hunt, .may_suspect = may_suspect};
    kho_random_init(&twice.rng, seed);
    runner_start(&runner, &hunt->options, image, false, seed);
    runner.moment = twice_moment;
    runner.argument = &twice;
    runner_recover(&runner);
    runner_fini(&runner);
}

/* --- Writes after recovery -------------------------------------------------------------------- */

/* Recovers the image, writes one more record, and recovers again. That record must then be present
 * too, and no stale data that lay after it in the log may reappear. */
static void write_after_recovery(struct hunt *hunt, const struct medium *image, bool may_suspect)
{
    struct runner runner;
    struct medium later = {0};
    struct oracle_key extra = hunt->oracle.keys[EXTRA_KEY];
    uint64_t acknowledged = hunt->oracle.acknowledged, counter = hunt->oracle.counter;
    struct shard_options options = hunt->options;
    options.compact_rate = 1ull << 30;
    runner_start(&runner, &options, image, true, 1);
    runner_recover(&runner);
    if (store_phase(runner.store) == STORE_READY && store_map(runner.store) != NULL) {
        runner_run(&runner);
        hunt->writes_after_recovery++;
        if (!oracle_put(&hunt->oracle, runner.store, runner.now, EXTRA_KEY, 700))
            violation(hunt, "the recovered shard rejected a write", 0);
        runner_run(&runner);
        if (!oracle_acknowledge_key(&hunt->oracle, runner.store, EXTRA_KEY))
            violation(hunt, "the recovered shard did not acknowledge a write", 0);
        for (uint32_t i = 0; i < 4; i++)
            runner_advance(&runner, 20);
        medium_copy(&later, &runner.disk.medium);
    }
    runner_fini(&runner);
    if (later.visible.count > 0)
        image_check(hunt, &later, may_suspect);
    medium_clear(&later);
    hunt->oracle.keys[EXTRA_KEY] = extra;
    hunt->oracle.acknowledged = acknowledged;
    hunt->oracle.counter = counter;
}

/* --- The process is killed, then the power fails ---------------------------------------------- */

static void kill_and_cut(struct hunt *hunt, const struct disk *disk)
{
    struct kho_random rng;
    struct disk killed;
    struct runner runner;
    struct medium image = {0};
    uint32_t before[ORACLE_KEYS];
    for (uint32_t i = 0; i < ORACLE_KEYS; i++)
        before[i] = hunt->oracle.keys[i].acknowledged;
    kho_random_init(&rng, hunt->seed * 65537 + hunt->at.round * 257 + hunt->at.moment);
    disk_killed(&killed, disk, &rng);
    runner_start_on(&runner, &hunt->options, &killed, 1);
    runner.verbose = hunt->replay;
    runner_recover(&runner);
    hunt->reads_acknowledge = true;
    bool serves = store_check(hunt, &runner, false);
    hunt->reads_acknowledge = false;
    disk_stable_image(&runner.disk, &image);
    runner_fini(&runner);
    hunt->kills++;
    if (serves)
        image_check(hunt, &image, false);
    medium_clear(&image);
    for (uint32_t i = 0; i < ORACLE_KEYS; i++)
        hunt->oracle.keys[i].acknowledged = before[i];
}

/* --- Moments ---------------------------------------------------------------------------------- */

static void state_try(struct hunt *hunt, struct items *items, const struct disk *disk)
{
    struct medium image = {0};
    uint64_t seed =
        hunt->seed * 1000003 + hunt->at.round * 7919 + hunt->at.moment * 31 + hunt->at.grain;
    choose(items, hunt->at.choice, seed);
    struct survivors survivors = {0};
    disk_stable_image(disk, &image);
    for (uint32_t i = 0; i < items->count; i++)
        for (uint32_t u = 0; items->chosen[i] && u < items->at[i].count; u++)
            survivors_add(&survivors, &disk->pending[items->at[i].first + u], &image);
    bool may_suspect = survivors.header_lost;
    uint64_t hash = disk_image_hash(&image);
    hunt->tries++;
    if (state_new(hunt, hash)) {
        image_check(hunt, &image, may_suspect);
        if (hash % TWICE_EVERY == 0)
            cut_twice(hunt, &image, may_suspect, hash);
        if (hash / TWICE_EVERY % SECOND_EVERY == 0)
            write_after_recovery(hunt, &image, may_suspect);
    }
    medium_clear(&image);
}

static void mandatory_try(struct hunt *hunt, struct items *items, const struct disk *disk)
{
    for (uint64_t i = 0; i < mandatory(items->count); i++) {
        hunt->at.choice = i;
        state_try(hunt, items, disk);
    }
}

static void moment_try(struct hunt *hunt, const struct disk *disk)
{
    struct items items = {0};
    uint32_t fine = 0;
    bool settled = false; /* the mandatory choices have been tried */
    if (hunt->replay || hunt->moments % KILL_EVERY == 1)
        kill_and_cut(hunt, disk);
    for (uint32_t grain = 0; grain < 2; grain++) {
        items_make(&items, disk, grain);
        if (grain == 1 && items.count == fine && settled)
            break;
        fine = items.count;
        uint64_t all = choices(&items), must = mandatory(items.count), others = all - must;
        uint64_t tried =
            grain == 0 ? hunt->budget - hunt->budget / 2 : kho_max(hunt->budget / 2, 1);
        tried = kho_min(others, tried);
        hunt->most = kho_max(hunt->most, all);
        hunt->at.grain = grain;
        if (hunt->replay) {
            hunt->at = hunt->only;
            if (grain == hunt->only.grain && hunt->only.choice < all)
                state_try(hunt, &items, disk);
            continue;
        }
        /* The prefixes with the 4 KiB grain are a subset of those with the 512-byte grain. */
        if (!settled && (grain == 1 || items.count <= SAMPLE_MAX)) {
            mandatory_try(hunt, &items, disk);
            settled = true;
        }
        uint64_t skew = hunt->at.moment * 0x9E3779B97F4A7C15u % others;
        for (uint64_t i = 0; i < tried && hunt->distinct < hunt->wanted; i++) {
            hunt->at.choice = must + (i * others / tried + skew) % others;
            state_try(hunt, &items, disk);
        }
    }
    free(items.at);
    free(items.chosen);
}

static bool hunt_moment(struct runner *runner, void *argument)
{
    struct hunt *hunt = argument;
    if (!hunt->open)
        return true;
    hunt->at.moment++;
    uint32_t units = runner->disk.count;
    hunt->mandatory += hunt->dry ? mandatory(units <= SAMPLE_MAX ? units : units / 8) : 0;
    if (hunt->dry || (hunt->replay && hunt->at.moment != hunt->only.moment) ||
        (!hunt->replay && (hunt->at.moment + hunt->at.round) % hunt->every != 0))
        return true;
    hunt->moments++;
    moment_try(hunt, &runner->disk);
    return hunt->distinct < hunt->wanted && !hunt->replay;
}

static void round_run(struct hunt *hunt, hunt_story_fn *body)
{
    struct runner runner;
    struct kho_random rng;
    uint64_t seed = hunt->seed * 65537 + hunt->at.round;
    /* In some rounds one kind of op is slow, so that later ops overtake it. */
    static const uint8_t slow[] = {0,
                                   PURPOSE_FOOTER,
                                   PURPOSE_ATOMIC_FILE,
                                   PURPOSE_PREALLOC,
                                   PURPOSE_COMMIT,
                                   PURPOSE_ZERO_AHEAD};
    hunt->at.moment = 0;
    hunt->open = false;
    oracle_fini(&hunt->oracle);
    oracle_init(&hunt->oracle);
    runner_options(&hunt->options, hunt->at.round % 2 == 0 ? 512 : 4096,
                   hunt->at.round / 2 % 2 == 0 ? 3 : 1);
    bool encrypted = hunt->encrypted || hunt->at.round % 3 == 2;
    if (encrypted) {
        fake_keyring_add(&hunt->options.keyring, 1);
        hunt->options.audit_bytes_max = AUDIT_BYTES;
    }
    memset(&hunt->trail, 0, sizeof hunt->trail);
    kho_random_init(&rng, seed);
    start_new_shard(&runner, &hunt->options, seed);
    runner.disk.lies = hunt->lies;
    runner.slow = slow[hunt->at.round / 4 % KHO_COUNT_OF(slow)];
    runner.oracle = &hunt->oracle;
    runner.auditor.trail = &hunt->trail;
    runner.moment = hunt_moment;
    runner.argument = hunt;
    body(hunt, &runner, &rng);
    runner_fini(&runner);
}

void hunt_run(struct hunt *hunt, hunt_story_fn *body)
{
    oracle_init(&hunt->oracle);
    hunt->known_capacity = 1 << 16;
    while (hunt->known_capacity < hunt->wanted * 4)
        hunt->known_capacity *= 2;
    hunt->known = calloc(hunt->known_capacity, sizeof *hunt->known);
    hunt->levels = calloc(hunt->known_capacity, sizeof *hunt->levels);
    KHO_ASSERT(hunt->known != NULL && hunt->levels != NULL);
    if (hunt->replay) {
        hunt->at.round = hunt->only.round;
        round_run(hunt, body);
        return;
    }
    uint32_t idle_rounds = 0;
    for (uint64_t round = 0; round < ROUNDS_MAX && hunt->distinct < hunt->wanted; round++) {
        uint64_t before = hunt->distinct;
        hunt->at = (struct hunt_id){.round = round};
        hunt->dry = true;
        hunt->mandatory = 0;
        round_run(hunt, body);
        /* Set the budget. Divide the states that are still wanted among the rounds that remain to
         * cover all settings, and then among the moments of this round, which the dry run has
         * counted. */
        uint64_t rounds = round < SETTINGS ? SETTINGS - round : 1;
        uint64_t moments = kho_max(hunt->at.moment, 1);
        uint64_t tries = kho_max((hunt->wanted - hunt->distinct) * 2 / rounds, 1);
        uint64_t least = hunt->mandatory / moments + 4;
        hunt->budget = kho_max(tries / moments, least) - least + 4;
        hunt->every = kho_min(kho_max(least * moments / tries, 1), moments);
        hunt->dry = false;
        round_run(hunt, body);
        idle_rounds = hunt->distinct == before ? idle_rounds + 1 : 0;
        if (idle_rounds == IDLE_ROUNDS_MAX)
            break;
    }
}

void hunt_fini(struct hunt *hunt)
{
    oracle_fini(&hunt->oracle);
    free(hunt->known);
    free(hunt->levels);
}
