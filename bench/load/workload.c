/* workload.c: first chooses the record numbers and revisions of a call, and builds its items only
 * when it is sent. A waiting call therefore needs no buffer, and all items are built in one buffer
 * that stays in the CPU cache. */
#include "bench/load/workload.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>

#include <internal/base/base.h>
#include <kho/error.h>

#include "bench/data/ycsb.h"

const char *const work_op_names[OPS] = {
    [OP_READ] = "read",     [OP_UPDATE] = "update", [OP_INSERT] = "insert", [OP_SCAN] = "scan",
    [OP_MODIFY] = "modify", [OP_APPEND] = "append", [OP_READBACK] = "back",
};

/* The revisions are divided into series. Each run uses a random series other than the first, so no
 * update has the revision 0, and a value almost always shows whether this run has written it. */
enum { SERIES_REVISIONS = 10000, SERIES = VALUE_REVISIONS / SERIES_REVISIONS };

static uint32_t own_series(const struct workload *w)
{
    return 1 + (uint32_t)(w->options->run_id % (SERIES - 1));
}

/* Returns how many of the initial records belong to this client. */
static uint64_t own_record_count(const struct workload *w)
{
    return (w->options->records + w->clients - 1 - w->client) / w->clients;
}

int workload_init(struct workload *w, const struct load_options *options,
                  const struct values *values, uint64_t client, uint64_t clients)
{
    /* Runs on the same records need the same seed. If they also drew the same random keys, a run
     * would find those of its predecessor in the nodes' caches. */
    uint64_t seed = options->seed * 1000003 + client + (options->loaded ? options->run_id : 0);
    *w = (struct workload){.options = options,
                           .values = values,
                           .client = client,
                           .clients = clients,
                           .rng = rng_from_seed(seed)};
    key_choice_init(&w->distribution, options->distribution,
                    options->distribution == KEY_CHOICE_SEQUENTIAL ? own_record_count(w)
                                                                   : options->records);

    w->sample = malloc(sizeof *w->sample);
    w->insert_ended = calloc(WORK_INSERTS, sizeof *w->insert_ended);
    if (w->sample == NULL || w->insert_ended == NULL)
        goto out;
    write_sample_init(w->sample, values->max);

    if (options->conditional && options->records > 0) {
        w->latest = calloc(own_record_count(w), sizeof *w->latest);
        if (w->latest == NULL)
            goto out;
    }
    return 0;

out:
    workload_fini(w);
    return -ENOMEM;
}

void workload_fini(struct workload *w)
{
    free(w->latest);
    free(w->sample);
    free(w->insert_ended);
    *w = (struct workload){.options = NULL};
}

void workload_start_phase(struct workload *w, enum work_phase phase)
{
    w->phase = phase;
    w->next = 0;
    w->sample_position = 0;
}

/* Returns the latest conditional put of a record. With conditions, a client has only its own. */
static struct work_latest *latest_of(const struct workload *w, uint64_t number)
{
    return &w->latest[number / w->clients];
}

/* --- Choosing calls --------------------------------------------------------------------------- */

/* Returns the number of this client's k-th new record. */
static uint64_t new_record_number(const struct workload *w, uint64_t k)
{
    bool after_preload = w->phase != PHASE_PRELOAD && w->phase != PHASE_WARM;
    return w->options->first_key + (after_preload ? w->options->records : 0) + w->client +
           w->clients * k;
}

static uint64_t choose_existing_record(struct workload *w)
{
    uint64_t at = key_choice_draw(&w->distribution, &w->rng);
    if (w->distribution.kind == KEY_CHOICE_SEQUENTIAL)
        return w->client + w->clients * at;
    return at < w->options->records ? at : new_record_number(w, at - w->options->records);
}

/* Returns the revision of an update. Sequential keys get one revision per pass, so that consecutive
 * records have consecutive slices of the text (value.h). */
static uint32_t revision_choose(struct workload *w)
{
    const struct key_choice *keys = &w->distribution;
    uint64_t at =
        keys->kind == KEY_CHOICE_SEQUENTIAL ? (keys->next - 1) / keys->count : rng_next(&w->rng);
    return own_series(w) * SERIES_REVISIONS + (uint32_t)(at % SERIES_REVISIONS);
}

/* Returns the record for a read that begins now. `write` is its sampled write, or NULL. */
static struct work_record record_to_read(uint64_t number, const struct sampled_write *write)
{
    if (write == NULL)
        return (struct work_record){.number = number};
    return (struct work_record){
        .number = number, .revision = write->revision, .version = write->version};
}

/* Chooses a record that has no put in flight, and marks it as in flight. A conditional put needs
 * the result of the key's previous put. */
static uint64_t choose_idle_record(struct workload *w)
{
    uint64_t number;
    do
        number = choose_existing_record(w);
    while (latest_of(w, number)->in_flight);
    latest_of(w, number)->in_flight = true;
    return number;
}

static void draw_new(struct workload *w, struct work *work)
{
    for (size_t i = 0; i < work->count; i++)
        work->records[i] = (struct work_record){.number = new_record_number(w, w->next++)};
}

static void draw_existing(struct workload *w, struct work *work)
{
    for (size_t i = 0; i < work->count; i++) {
        uint64_t number = w->latest != NULL ? choose_idle_record(w) : choose_existing_record(w);
        if (work->op == OP_UPDATE)
            work->records[i] =
                (struct work_record){.number = number, .revision = revision_choose(w)};
        else
            work->records[i] = record_to_read(number, write_sample_find(w->sample, number));
    }
}

static void draw_readback(struct workload *w, struct work *work)
{
    for (size_t i = 0; i < work->count; i++) {
        const struct sampled_write *write = write_sample_next(w->sample, &w->sample_position);
        work->records[i] = record_to_read(write->number, write);
    }
    w->next += work->count;
}

static void draw_scan(struct workload *w, struct work *work)
{
    work->count = 1 + (size_t)rng_below(&w->rng, WORK_SCAN_MAX);
    work->position = rng_next(&w->rng);
}

static enum work_op op_mixed(struct workload *w)
{
    const struct ycsb_mix *mix = w->options->mix;
    unsigned at = (unsigned)rng_below(&w->rng, 100);
    if (at < mix->read)
        return OP_READ;
    at -= mix->read;
    if (at < mix->update)
        return OP_UPDATE;
    at -= mix->update;
    if (at < mix->scan)
        return OP_SCAN;
    at -= mix->scan;
    if (at < mix->modify)
        return OP_MODIFY;
    /* If too many inserts have started since the oldest incomplete one, the ring `insert_ended`
     * could overflow, so read instead. */
    return w->next - w->inserted < WORK_INSERTS / 2 ? OP_INSERT : OP_READ;
}

static enum work_op op_next(struct workload *w)
{
    if (w->phase == PHASE_PRELOAD)
        return OP_INSERT;
    if (w->phase == PHASE_WARM)
        return OP_READ;
    if (w->phase == PHASE_READBACK)
        return OP_READBACK;

    switch (w->options->command) {
    case LOAD_GET:
        return OP_READ;
    case LOAD_APPEND:
        return OP_APPEND;
    case LOAD_MIXED:
        return op_mixed(w);
    case LOAD_PUT:
    case LOAD_COMMANDS:
        break;
    }
    return w->options->records > 0 ? OP_UPDATE : OP_INSERT;
}

static uint64_t remaining_in_phase(const struct workload *w)
{
    switch (w->phase) {
    case PHASE_PRELOAD:
        return own_record_count(w) - w->next;
    case PHASE_WARM:
        /* A few reads reveal a wrong --seed or --value before the run overwrites any record. */
        if (w->options->loaded)
            return kho_min(own_record_count(w), WORK_LOADED_READS) - w->next;
        return own_record_count(w) - w->next;
    case PHASE_READBACK:
        return w->sample->count - w->next;
    case PHASE_RUN:
        break;
    }
    return UINT64_MAX;
}

bool workload_choose_call(struct workload *w, size_t batch, struct work *ret_work)
{
    size_t count = (size_t)kho_min(remaining_in_phase(w), batch);
    if (count == 0)
        return false;
    ret_work->op = op_next(w);
    ret_work->writing = false;
    ret_work->count = count;
    if (ret_work->op == OP_SCAN)
        draw_scan(w, ret_work);
    else if (ret_work->op == OP_READBACK)
        draw_readback(w, ret_work);
    else if (ret_work->op == OP_INSERT || ret_work->op == OP_APPEND || w->phase == PHASE_WARM)
        draw_new(w, ret_work);
    else
        draw_existing(w, ret_work);
    return true;
}

bool workload_advance_to_write(struct workload *w, struct work *work)
{
    if (work->op != OP_MODIFY || work->writing)
        return false;
    work->writing = true;
    for (size_t i = 0; i < work->count; i++)
        work->records[i].revision = revision_choose(w);
    return true;
}

/* --- Items ------------------------------------------------------------------------------------ */

static void set_condition(const struct workload *w, uint64_t number, struct kho_item *item)
{
    if (w->latest != NULL)
        item->version = latest_of(w, number)->version;
    item->condition = item->version.counter != 0 ? KHO_IF_VERSION : KHO_IF_ABSENT;
}

size_t workload_buffer_size(const struct workload *w, size_t batch)
{
    return batch * (VALUE_KEY + w->values->max);
}

void workload_build_items(const struct workload *w, struct work *work, struct kho_item *items,
                          char *bytes)
{
    if (work->op == OP_SCAN)
        return;

    for (size_t i = 0; i < work->count; i++) {
        struct work_record *record = &work->records[i];
        struct kho_item *item = &items[i];
        *item = (struct kho_item){.key = NULL};
        if (work->op == OP_READBACK) {
            item->key = write_sample_find(w->sample, record->number)->key;
            item->key_len = VALUE_KEY;
        } else if (work->op != OP_APPEND) {
            value_key(record->number, bytes);
            item->key = bytes;
            item->key_len = VALUE_KEY;
            bytes += VALUE_KEY;
        }

        if (work_writes(work)) {
            item->value = bytes;
            item->value_len = value_generate(w->values, record->number, record->revision, bytes);
            bytes += item->value_len;
            if (w->options->conditional)
                set_condition(w, record->number, item);
        }
        record->sent_bytes = item->key_len + item->value_len;
    }
}

/* --- Checking results ------------------------------------------------------------------------- */

/* Applies the rules at the top of workload.h. */
static enum work_verdict check_read(const struct workload *w, const struct work_record *record,
                                    const struct kho_result *result)
{
    uint32_t revision;
    if (result->status == KHO_ENOTFOUND)
        return WORK_MISSING;
    if (result->status != 0)
        return WORK_FAILED;
    if (!value_check(w->values, record->number, result->value, result->value_len, &revision))
        return WORK_WRONG;
    if (record->version.counter == 0)
        return WORK_CORRECT;

    if (version_precedes(result->version, record->version))
        return WORK_LOST;
    if (!version_precedes(record->version, result->version))
        return revision == record->revision ? WORK_CORRECT : WORK_WRONG;

    /* The record was written again. If it still has the same value, nothing is lost. */
    if (revision == record->revision || revision / SERIES_REVISIONS == own_series(w))
        return WORK_REPLACED;
    return w->options->shared && revision != 0 ? WORK_REPLACED_BY_OTHER : WORK_LOST;
}

static void sample_write(struct workload *w, const struct work_record *record,
                         const struct kho_result *result)
{
    struct sampled_write write = {
        .number = record->number, .version = result->version, .revision = record->revision};
    memcpy(write.key, result->key, VALUE_KEY);
    write_sample_add(w->sample, &write);
}

/* Records a completed insert. Reads may choose the inserted record only after all earlier inserts
 * have completed too. */
static void record_insert(struct workload *w, uint64_t number)
{
    uint64_t before = w->inserted;
    w->insert_ended[(number - w->options->records) / w->clients % WORK_INSERTS] = true;
    while (w->insert_ended[w->inserted % WORK_INSERTS])
        w->insert_ended[w->inserted++ % WORK_INSERTS] = false;
    if (w->inserted > before && w->distribution.kind == KEY_CHOICE_LATEST)
        key_choice_grow(&w->distribution, w->options->records + w->inserted);
}

static enum work_verdict check_write(const struct workload *w, const struct kho_result *result)
{
    /* Only plain puts compete for a key. That includes the inserts of a mixed workload, because
     * every run on the collection inserts the same keys. */
    bool competes = w->phase == PHASE_RUN && w->options->records > 0 && !w->options->conditional;
    if (competes && result->status == KHO_EUNDECIDABLE)
        return WORK_UNDECIDED;
    bool applied = result->status == 0 && result->outcome == KHO_APPLIED;
    return applied && result->key_len == VALUE_KEY ? WORK_CORRECT : WORK_FAILED;
}

enum work_verdict workload_check(struct workload *w, const struct work *work, size_t i,
                                 const struct kho_result *result)
{
    const struct work_record *record = &work->records[i];
    if (!work_writes(work))
        return check_read(w, record, result);

    enum work_verdict verdict = check_write(w, result);
    if (w->latest != NULL)
        *latest_of(w, record->number) = (struct work_latest){.version = result->version};
    if (w->phase != PHASE_RUN || verdict == WORK_FAILED)
        return verdict;

    /* After an undecided insert, the record exists too, because later writes have stored it. */
    if (work->op == OP_INSERT && w->options->command == LOAD_MIXED)
        record_insert(w, record->number);
    if (verdict == WORK_CORRECT)
        sample_write(w, record, result);
    return verdict;
}

enum work_verdict workload_check_scanned(struct workload *w, const struct kho_result *result)
{
    struct work_record record = {.number = 0};
    if (result->status != 0)
        return WORK_FAILED;
    if (!value_number(result->key, result->key_len, &record.number))
        return WORK_WRONG;
    return check_read(w, &record, result);
}
