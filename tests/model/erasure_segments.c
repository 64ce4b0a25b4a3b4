/* erasure_segments.c: models which segments an erasure may skip (R14.4 and R14.5).
 *
 * erasure.c shows that no write has the value after a shard's boundary, and assumes that the
 * shard's progress covers all files below the boundary. This model shows that it is enough to cover
 * the files that the boundary marks. It has one shard, whose segment files are written, sealed,
 * reclaimed, and then removed or reused. The power may fail at any time.
 *
 * The erased value is in the collection that the erasure names. It is also in a copy, which belongs
 * to the same data set, has no key left to name, and may be dropped. A third collection has other
 * values and erasures of its own. A write stands for a client's commit or for compaction's copy, so
 * the model holds however compaction chooses and separates records. Boundaries may come in any
 * order, because a restart can find a segment unused that the log had already begun.
 *
 * One case is not covered, and the model shows that it is the only one. The disk writes a commit
 * into the wrong file, and the shard has not noticed that by the time of its boundary. The bytes
 * may then remain, but the data key that encrypts them is gone.
 *
 * The implementation is in node/store/store_erase.c and node/store/maintenance/recompaction.c. */
#include "tests/model/engine/models.h"

#include <internal/base/base.h>

enum { FILES = 2, BOUNDARY_MAX = 2 };
/* The members of a set of collections. ANY is the summary that excludes none. */
enum { NAMED = 1, COPY = 2, OTHER = 4, ANY = 8, DATA_SET = NAMED | COPY };
enum stage { ABSENT, UNSEALED, SEALED, RECLAIMED };
enum misdirected { NO_BYTES, READABLE, KEY_GONE };
enum receipt { NO_BOUNDARY, BOUNDARY_SET, BOUNDARY_SIGNED, COMPLETE };

enum segments_clause {
    DEAD_RECORDS,
    OVERFLOW,
    STORED_WITH_SEAL,
    DURABLE_ZEROS,
    NOT_UNSEALED,
    NOT_RECOVERED,
    NOT_DAMAGED,
    NOT_RECLAIMED,
    WHOLE_DATA_SET,
    DROPPED,
    DURABLE_MARKS,
    KEEPS_MARK,
    LOWERS_MARK,
    RECLAIMED_AT_START
};

static const struct clause segments_clauses[] = {
    [DEAD_RECORDS] = {"dead-records", "a summary covers dead records too", "life", NULL},
    [OVERFLOW] = {"overflow", "a summary that is full excludes no collection", "misdirected", NULL},
    [STORED_WITH_SEAL] = {"stored-with-seal", "the manifest that seals a segment has its summary",
                          "life", NULL},
    [DURABLE_ZEROS] = {"durable-zeros",
                       "a reused file gets a new summary once its zeros are durable", "life", NULL},
    [NOT_UNSEALED] = {"unsealed", "an unsealed segment is never skipped", "life", NULL},
    [NOT_RECOVERED] = {"recovered", "a segment that was unsealed at a start is never skipped",
                       "life", NULL},
    [NOT_DAMAGED] = {"damaged", "a damaged segment is never skipped", "misdirected", NULL},
    [NOT_RECLAIMED] = {"reclaimed", "the file of a reclaimed segment is never skipped", "life",
                       NULL},
    [WHOLE_DATA_SET] = {"data-set", "a boundary covers all collections of the data set", "life",
                        NULL},
    [DROPPED] = {"dropped", "a boundary covers all dropped collections", "life", NULL},
    [DURABLE_MARKS] = {"durable-marks", "a boundary is signed once its marks are durable", "life",
                       NULL},
    [KEEPS_MARK] = {"keeps-mark", "a higher boundary leaves a mark as it is", "life", NULL},
    [LOWERS_MARK] = {"lowers-mark", "no file that a boundary needs keeps a higher mark", "life",
                     NULL},
    [RECLAIMED_AT_START] = {"reclaimed-at-start", "after a start, reclaimed files count as marked",
                            "life", NULL},
};

struct bounds {
    uint8_t collections; /* those that are written */
    uint8_t summary_ids_max;
    bool misdirects;
};

static const struct scenario segments_scenarios[] = {
    {"life", "two files, three collections, and any number of failed writes and power cuts",
     &(const struct bounds){.collections = DATA_SET | OTHER, .summary_ids_max = 2}},
    {"misdirected", "two collections, summaries of one id, and one write to the wrong file",
     &(const struct bounds){
         .collections = NAMED | OTHER, .summary_ids_max = 1, .misdirects = true}},
};

/* What the manifest says about a file. */
struct entry {
    uint8_t stage; /* enum stage */
    uint8_t summary;
    bool damaged;
    uint8_t mark; /* the lowest boundary that waits until the file is removed or zeroed, or 0 */
};

struct file {
    struct entry entry, durable;
    /* The collections whose erased value is in the file, or would be after a power cut. */
    uint8_t values;
    uint8_t replayed; /* the collections in its complete commits, if a start relies on them */
    bool write_failed;
    uint8_t misdirected; /* enum misdirected: the value, as it was encrypted for the other file */
    bool noticed;        /* the shard knew of that damage at its boundary */
};

struct state {
    struct file files[FILES];
    uint8_t receipt;  /* enum receipt */
    uint8_t boundary; /* of that receipt */
    bool copy_dropped, has_misdirected;
};

static const char *name_of(uint8_t collection)
{
    return collection == NAMED  ? "the named collection"
           : collection == COPY ? "the copy"
                                : "the other collection";
}

static void segments_begin(void *state, const void *bounds)
{
    (void)state; /* the shard has no file yet */
    (void)bounds;
}

/* --- The life of a file ----------------------------------------------------------------------- */

static void summary_add(const struct search *search, struct entry *entry, uint8_t collection)
{
    const struct bounds *bounds = search_bounds(search);
    uint8_t summary = entry->summary | collection;
    if (entry->summary != ANY && __builtin_popcount(summary) <= bounds->summary_ids_max)
        entry->summary = summary;
    else if (search_enabled(search, OVERFLOW))
        entry->summary = ANY;
}

/* The summary grows before the write starts. After the boundary, no write has an erased value. */
static void write_steps(struct search *search, const struct state *s, uint32_t i,
                        uint8_t collection)
{
    const struct bounds *bounds = search_bounds(search);
    const struct file *file = &s->files[i];
    uint8_t value = s->receipt == NO_BOUNDARY ? collection & DATA_SET : 0;
    if (file->entry.stage != UNSEALED || file->durable.stage != UNSEALED || file->write_failed ||
        (collection == COPY && s->copy_dropped))
        return;
    struct state next = *s;
    summary_add(search, &next.files[i].entry, collection);
    next.files[i].values |= value;
    next.files[i].write_failed = true;
    search_step(search, &next, "a part of a write of %s reaches file %u", name_of(collection), i);
    next.files[i].write_failed = false;
    if (!search_enabled(search, NOT_RECOVERED))
        next.files[i].replayed |= collection;
    search_step(search, &next, "the shard writes a record of %s to file %u", name_of(collection),
                i);
    if (!bounds->misdirects || s->has_misdirected || value == 0 ||
        s->files[!i].durable.stage == ABSENT)
        return;
    next.files[i].values = file->values;
    next.files[!i].misdirected = READABLE;
    next.has_misdirected = true;
    search_step(search, &next, "the disk writes a commit for file %u to file %u", i, !i);
}

static void listed_steps(struct search *search, const struct state *s, uint32_t i)
{
    const struct file *file = &s->files[i];
    struct state next = *s;
    struct entry *entry = &next.files[i].entry;
    if (file->entry.stage == UNSEALED && file->durable.stage == UNSEALED && !file->write_failed) {
        entry->stage = SEALED;
        search_step(search, &next, "the shard seals file %u", i);
    } else if (file->entry.stage == SEALED) {
        *entry = (struct entry){.stage = RECLAIMED, .mark = entry->mark};
        search_step(search, &next, "compaction reclaims file %u", i);
    }
    next = *s;
    if (file->misdirected != NO_BYTES && file->entry.stage != RECLAIMED) {
        entry->damaged = true;
        search_step(search, &next, "the scrub finds damage in file %u", i);
    }
    next = *s;
    if (!search_enabled(search, DEAD_RECORDS)) {
        entry->summary &= (uint8_t)~NAMED;
        search_step(search, &next, "the last record of %s in file %u dies", name_of(NAMED), i);
    }
}

static void unlisted_steps(struct search *search, const struct state *s, uint32_t i)
{
    const struct file *file = &s->files[i];
    struct state next = *s;
    if (file->entry.stage == ABSENT) {
        next.files[i].entry.stage = UNSEALED;
        search_step(search, &next, "the shard creates file %u", i);
    } else if (file->durable.stage == RECLAIMED) {
        next.files[i] = (struct file){0};
        search_step(search, &next, "the shard removes file %u, and syncs the directory", i);
        next.files[i].entry.stage = UNSEALED;
        next.files[i].durable = file->durable;
        if (!search_enabled(search, DURABLE_ZEROS))
            next.files[i].values = file->values;
        search_step(search, &next, "the shard zeroes file %u, and lists it as a new segment", i);
    }
}

/* --- The manifest ----------------------------------------------------------------------------- */

/* A manifest has the data keys of only the segments that it lists. */
static void manifest_step(struct search *search, const struct state *s)
{
    struct state next = *s;
    for (uint32_t i = 0; i < FILES; i++) {
        struct file *file = &next.files[i];
        file->durable = file->entry;
        if (s->files[i].durable.stage != SEALED && !search_enabled(search, STORED_WITH_SEAL))
            file->durable.summary = 0;
        if (file->entry.stage == RECLAIMED || !search_enabled(search, DURABLE_MARKS))
            file->durable.mark = 0;
        if (file->entry.stage == RECLAIMED && next.files[!i].misdirected == READABLE)
            next.files[!i].misdirected = KEY_GONE;
    }
    if (s->receipt == BOUNDARY_SET)
        next.receipt = BOUNDARY_SIGNED;
    search_step(search, &next, "the manifest becomes durable%s",
                s->receipt == BOUNDARY_SET ? ", and the shard signs the boundary" : "");
}

/* The replay of an unsealed segment finds only the commits that are complete. */
static void power_cut_step(struct search *search, const struct state *s)
{
    struct state next = *s;
    for (struct file *file = next.files; file < next.files + FILES; file++) {
        file->entry = file->durable;
        file->write_failed = false;
        if (file->entry.stage == UNSEALED)
            file->entry.summary = search_enabled(search, NOT_RECOVERED) ? ANY : file->replayed;
        if (file->entry.stage == RECLAIMED && search_enabled(search, RECLAIMED_AT_START))
            file->entry.mark = 1;
        file->noticed &= s->receipt != BOUNDARY_SET;
    }
    if (s->receipt == BOUNDARY_SET)
        next.receipt = next.boundary = NO_BOUNDARY;
    search_step(search, &next, "the power fails, and the shard starts again");
}

/* --- Erasures --------------------------------------------------------------------------------- */

/* Without its clause, an unsealed segment is judged by the summary that the manifest has stored. */
static bool may_skip(const struct search *search, const struct file *file, uint8_t scope)
{
    const struct entry *entry = &file->entry;
    if ((entry->stage == UNSEALED && search_enabled(search, NOT_UNSEALED)) ||
        (entry->stage == RECLAIMED && search_enabled(search, NOT_RECLAIMED)) ||
        (entry->damaged && search_enabled(search, NOT_DAMAGED)))
        return false;
    uint8_t summary = entry->stage == UNSEALED ? file->durable.summary : entry->summary;
    return (summary & (scope | ANY)) == 0;
}

static void files_mark(const struct search *search, struct state *s, uint8_t boundary,
                       uint8_t scope)
{
    if (s->copy_dropped && search_enabled(search, DROPPED))
        scope |= COPY;
    for (struct file *file = s->files; file < s->files + FILES; file++) {
        uint8_t mark = file->entry.mark;
        bool keeps = mark != 0 && (mark < boundary ? search_enabled(search, KEEPS_MARK)
                                                   : !search_enabled(search, LOWERS_MARK));
        if (file->entry.stage != ABSENT && !may_skip(search, file, scope) && !keeps)
            file->entry.mark = boundary;
    }
}

static void boundary_steps(struct search *search, const struct state *s, uint8_t boundary)
{
    struct state next = *s;
    files_mark(search, &next, boundary, OTHER);
    search_step(search, &next, "the shard sets the boundary %u for %s", boundary, name_of(OTHER));
    if (s->receipt != NO_BOUNDARY)
        return;
    next = *s;
    bool covers_copy = !s->copy_dropped && search_enabled(search, WHOLE_DATA_SET);
    files_mark(search, &next, boundary, covers_copy ? DATA_SET : NAMED);
    for (struct file *file = next.files; file < next.files + FILES; file++)
        file->noticed = file->entry.damaged;
    next.receipt = BOUNDARY_SET;
    next.boundary = boundary;
    search_step(search, &next, "the shard sets the boundary %u for %s", boundary, name_of(NAMED));
}

static void progress_step(struct search *search, const struct state *s)
{
    struct state next = *s;
    for (const struct file *file = s->files; file < s->files + FILES; file++)
        if (file->entry.mark != 0 && file->entry.mark <= s->boundary)
            return;
    next.receipt = COMPLETE;
    search_step(search, &next, "the shard signs that no file has a mark up to %u", s->boundary);
}

static void segments_expand(struct search *search, const void *state)
{
    const struct state *s = state;
    const struct bounds *bounds = search_bounds(search);
    if (s->receipt == COMPLETE)
        return;
    for (uint32_t i = 0; i < FILES; i++) {
        for (uint8_t collection = NAMED; collection < ANY; collection <<= 1)
            if ((bounds->collections & collection) != 0)
                write_steps(search, s, i, collection);
        if (s->files[i].entry.stage == UNSEALED || s->files[i].entry.stage == SEALED)
            listed_steps(search, s, i);
        else
            unlisted_steps(search, s, i);
    }
    manifest_step(search, s);
    power_cut_step(search, s);
    for (uint8_t boundary = 1; boundary <= BOUNDARY_MAX; boundary++)
        boundary_steps(search, s, boundary);
    if (s->receipt == BOUNDARY_SIGNED)
        progress_step(search, s);
    if ((bounds->collections & COPY) != 0) {
        struct state next = *s;
        next.copy_dropped = true;
        search_step(search, &next, "an admin drops the copy permanently");
    }
}

static void segments_canonicalize(void *state)
{
    (void)state; /* there are few states, and the traces keep the numbers of the files */
}

static const char *segments_violation(const void *state)
{
    const struct state *s = state;
    for (const struct file *file = s->files; file < s->files + FILES; file++) {
        if (s->receipt == COMPLETE && (file->values != 0 || file->misdirected == READABLE))
            return "the receipt is complete, although a file has the value";
        if (s->receipt == COMPLETE && file->noticed)
            return "the receipt is complete, although a file with known damage has the value";
    }
    return NULL;
}

const struct model model_erasure_segments = {
    .name = "erasure-segments",
    .rules = "R14.4, R14.5",
    .scenarios = segments_scenarios,
    .scenario_count = KHO_COUNT_OF(segments_scenarios),
    .clauses = segments_clauses,
    .clause_count = KHO_COUNT_OF(segments_clauses),
    .state_size = sizeof(struct state),
    .hashed_bytes = sizeof(struct state),
    .init_state = segments_begin,
    .expand = segments_expand,
    .canonicalize = segments_canonicalize,
    .violation = segments_violation,
};
