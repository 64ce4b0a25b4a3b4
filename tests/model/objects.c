/* objects.c: models the uploads of one object's name, and the sweep. An acknowledged object never
 * lacks a chunk while it is current. No grace period is modelled, so this holds whatever the clocks
 * do. A head can lack its chunks only if its upload was aborted, and it was written under a free
 * name. Its writer then deletes it, unless it stops or a sweep touches the head first.
 *
 * Two uploads of one chunk each race with a delete, with aborts and with two sweeps. Each record is
 * a linearizable register (R8). A writer may stop for ever before any step. A write of the head
 * that is in doubt is a step 4 that happens late, and that has no step 5.
 *
 * In the scenario "erasure", an erasure of the name replaces the delete and one sweep (R14.14). Its
 * listing is not a snapshot, so it may pass the markers before the chunks.
 *
 * The implementation is in client/lib/object/commit.c and client/tools/object/garbage.c, and in
 * erase_keys.c and erase_records.c of client/lib/erasure. */
#include "tests/model/engine/models.h"

#include <internal/base/base.h>

enum { UPLOADS = 2, SWEEPS = 2, FREE = UPLOADS /* the head of a name without an object */ };

enum objects_clause {
    MARKER_FIRST,
    CHECK_BEFORE,
    CHECK_AFTER_READ,
    WRITE_CONDITIONAL,
    CHECK_AFTER,
    WITHDRAW,
    SWEEP_CHECKS_MARKER,
    SWEEP_MARKER_FIRST,
    SWEEP_KEEPS_NAMED,
    SWEEP_TOUCHES,
    SWEEP_CONDITIONAL,
    ERASE_ADDS_MARKER,
    ERASE_MARKERS_FIRST,
    ERASE_CHUNKS_LAST
};

static const struct clause objects_clauses[] = {
    [MARKER_FIRST] = {"marker-first", "the marker is written before the chunks", "race", NULL},
    [CHECK_BEFORE] = {"check-before", "the writer checks its marker before it writes the head",
                      "race", NULL},
    [CHECK_AFTER_READ] = {"check-after-read", "that check follows the read of the head", "race",
                          NULL},
    [WRITE_CONDITIONAL] = {"write-conditional", "the head is written only if it has not changed",
                           "race", NULL},
    [CHECK_AFTER] = {"check-after", "the writer checks its marker again before it succeeds", "race",
                     NULL},
    [WITHDRAW] = {"withdraw", "if that fails and the name was free, the writer deletes its head",
                  "race", NULL},
    [SWEEP_CHECKS_MARKER] = {"sweep-checks-marker", "the sweep spares an upload with a marker",
                             "race", NULL},
    [SWEEP_MARKER_FIRST] = {"sweep-marker-first", "it checks the marker before it touches the head",
                            "race", NULL},
    [SWEEP_KEEPS_NAMED] = {"sweep-keeps-named", "it keeps what the head names", "race", NULL},
    [SWEEP_TOUCHES] = {"sweep-touches", "it gives the head a new version before it deletes", "race",
                       NULL},
    [SWEEP_CONDITIONAL] = {"sweep-conditional", "it does so only if the head has not changed",
                           "race", NULL},
    [ERASE_ADDS_MARKER] = {"erase-adds-marker",
                           "an erasure deletes the marker of each listed chunk", "erasure", NULL},
    [ERASE_MARKERS_FIRST] = {"erase-markers-first", "it deletes the markers before the head",
                             "erasure", NULL},
    [ERASE_CHUNKS_LAST] = {"erase-chunks-last", "it deletes the chunks after the head", "erasure",
                           NULL},
};

static const bool with_erasure = true;

static const struct scenario objects_scenarios[] = {
    {"race", "two uploads that may be aborted, a delete and two sweeps", NULL},
    {"erasure", "two uploads that may be aborted, an erasure and a sweep", &with_erasure},
};

/* The phases name the next step. */
enum writer_phase { BEGIN, SEND, READ, CHECK, WRITE, CONFIRM, UNDO, ACKNOWLEDGED, FAILED };
enum sweep_phase { FIND, CHECK_MARKER, READ_HEAD, TOUCH, DELETE, ENDED };
enum eraser_phase {
    NO_ERASURE,
    LIST_MARKERS,
    LIST_CHUNKS,
    ERASE_MARKERS,
    ERASE_HEAD,
    ERASE_CHUNKS,
    ERASED
};

/* Versions are not stored. Each process only knows whether the head has changed since its read. */
struct view {
    uint8_t head;
    bool changed;
};

struct upload {
    uint8_t phase; /* enum writer_phase */
    bool marker, chunk;
    bool marker_listed, chunk_listed; /* by the erasure */
    bool was_free;                    /* its head was written under a free name */
    bool touched; /* a sweep has touched its head, so that it could not be withdrawn */
    struct view view;
};

struct sweep {
    uint8_t phase; /* enum sweep_phase */
    uint8_t upload;
    struct view view;
};

struct state {
    uint8_t head; /* the upload that the head names, or FREE */
    bool deleted; /* the delete has happened */
    bool replaced_by_broken;
    uint8_t eraser; /* enum eraser_phase */
    struct upload uploads[UPLOADS];
    struct sweep sweeps[SWEEPS];
};

static void objects_begin(void *state, const void *bounds)
{
    struct state *s = state;
    s->head = FREE;
    if (bounds == &with_erasure) {
        s->eraser = LIST_MARKERS;
        s->deleted = true;
        s->sweeps[1].phase = ENDED;
    }
}

static bool condition_holds(const struct state *s, struct view view)
{
    return view.head == FREE ? s->head == FREE : !view.changed;
}

static void head_write(struct state *s, uint8_t head)
{
    s->replaced_by_broken |=
        s->head != FREE && head != FREE && head != s->head && !s->uploads[head].chunk;
    s->head = head;
    for (uint32_t i = 0; i < UPLOADS; i++)
        s->uploads[i].view.changed = true;
    for (uint32_t i = 0; i < SWEEPS; i++)
        s->sweeps[i].view.changed = true;
}

static void writer_step(struct search *search, const struct state *s, uint8_t i)
{
    static const char *const actions[] = {
        "begins",          "finishes sending",        "reads the head",    "checks its marker",
        "writes the head", "checks its marker again", "withdraws its head"};
    struct state next = *s;
    struct upload *u = &next.uploads[i];
    uint8_t phase = u->phase++;
    switch (phase) {
    case BEGIN:
    case SEND:
        *(search_enabled(search, MARKER_FIRST) == (phase == BEGIN) ? &u->marker : &u->chunk) = true;
        break;
    case READ:
    case CHECK:
        if (search_enabled(search, CHECK_AFTER_READ) == (phase == READ))
            u->view = (struct view){.head = s->head};
        else if (!u->marker && search_enabled(search, CHECK_BEFORE))
            u->phase = FAILED;
        break;
    case WRITE:
        if (!condition_holds(s, u->view) && search_enabled(search, WRITE_CONDITIONAL)) {
            u->phase = READ;
            break;
        }
        u->was_free = s->head == FREE;
        head_write(&next, i);
        u->view = (struct view){.head = i};
        break;
    case CONFIRM:
        if (u->marker || !search_enabled(search, CHECK_AFTER))
            u->phase = ACKNOWLEDGED; /* an abort stands for the marker's deletion */
        break;
    case UNDO:
        if (u->was_free && condition_holds(s, u->view) && search_enabled(search, WITHDRAW))
            head_write(&next, FREE);
        u->touched = u->view.changed && s->head == i;
        u->phase = FAILED;
        break;
    default:
        return;
    }
    search_step(search, &next, "upload %u %s", i, actions[phase]);
}

static void sweep_step(struct search *search, const struct state *s, uint8_t i)
{
    static const char *const actions[] = {"", "checks the marker", "reads the head",
                                          "touches the head", "deletes the chunk"};
    struct state next = *s;
    struct sweep *w = &next.sweeps[i];
    uint8_t phase = w->phase++;
    bool marker_first = search_enabled(search, SWEEP_MARKER_FIRST);
    bool spared = s->uploads[w->upload].marker && search_enabled(search, SWEEP_CHECKS_MARKER);
    switch (phase) {
    case FIND:
        for (uint8_t k = 0; k < UPLOADS; k++) {
            struct state found = next;
            found.sweeps[i].upload = k;
            if (s->uploads[k].chunk)
                search_step(search, &found, "sweep %u finds the chunk of upload %u", i, k);
        }
        return;
    case CHECK_MARKER:
        if (spared && marker_first)
            w->phase = ENDED;
        break;
    case READ_HEAD:
        w->view = (struct view){.head = s->head};
        if (s->head == w->upload && search_enabled(search, SWEEP_KEEPS_NAMED))
            w->phase = ENDED;
        break;
    case TOUCH:
        if (!search_enabled(search, SWEEP_TOUCHES))
            break;
        if (condition_holds(s, w->view) || !search_enabled(search, SWEEP_CONDITIONAL))
            head_write(&next, w->view.head);
        else
            w->phase = READ_HEAD;
        break;
    case DELETE:
        next.uploads[w->upload].chunk &= spared && !marker_first;
        break;
    default:
        return;
    }
    search_step(search, &next, "sweep %u %s", i, actions[phase]);
}

static void eraser_step(struct search *search, const struct state *s)
{
    static const char *const actions[] = {"",
                                          "lists the markers",
                                          "lists the chunks",
                                          "deletes the markers",
                                          "deletes the head",
                                          "deletes the chunks"};
    struct state next = *s;
    uint8_t phase = next.eraser++;
    if (phase == NO_ERASURE || phase == ERASED)
        return;
    /* A missing clause swaps the head's turn with that of the markers or the chunks. */
    if (!search_enabled(search, ERASE_MARKERS_FIRST) &&
        (phase == ERASE_MARKERS || phase == ERASE_HEAD))
        phase = phase == ERASE_HEAD ? ERASE_MARKERS : ERASE_HEAD;
    else if (!search_enabled(search, ERASE_CHUNKS_LAST) && phase >= ERASE_HEAD)
        phase = phase == ERASE_HEAD ? ERASE_CHUNKS : ERASE_HEAD;
    if (phase == ERASE_HEAD)
        head_write(&next, FREE);
    for (struct upload *u = next.uploads; u < next.uploads + UPLOADS; u++) {
        u->chunk_listed |= phase == LIST_CHUNKS && u->chunk;
        u->marker_listed |= phase == LIST_MARKERS
                                ? u->marker
                                : u->chunk_listed && search_enabled(search, ERASE_ADDS_MARKER);
        u->marker &= phase != ERASE_MARKERS || !u->marker_listed;
        u->chunk &= phase != ERASE_CHUNKS || !u->chunk_listed;
    }
    search_step(search, &next, "the erasure %s", actions[phase]);
}

static void objects_expand(struct search *search, const void *state)
{
    const struct state *s = state;
    struct state next = *s;
    if (!s->deleted) {
        next.deleted = true;
        head_write(&next, FREE);
        search_step(search, &next, "the object is deleted");
    }
    for (uint8_t i = 0; i < UPLOADS; i++) {
        writer_step(search, s, i);
        next = *s;
        next.uploads[i].marker = false;
        if (s->uploads[i].marker)
            search_step(search, &next, "the marker of upload %u is deleted", i);
    }
    for (uint8_t i = 0; i < SWEEPS; i++)
        sweep_step(search, s, i);
    eraser_step(search, s);
}

/* Forgets the views that no later step uses. */
static void objects_canonicalize(void *state)
{
    struct state *s = state;
    for (struct upload *u = s->uploads; u < s->uploads + UPLOADS; u++)
        if (u->phase <= READ || u->phase >= ACKNOWLEDGED)
            u->view = (struct view){0};
    for (struct sweep *w = s->sweeps; w < s->sweeps + SWEEPS; w++)
        if (w->phase <= READ_HEAD || w->phase >= DELETE)
            w->view = (struct view){0};
}

static const char *objects_violation(const void *state)
{
    const struct state *s = state;
    if (s->replaced_by_broken)
        return "a head without its chunk has replaced another object";
    if (s->head == FREE || s->uploads[s->head].chunk)
        return NULL;
    const struct upload *u = &s->uploads[s->head];
    if (u->phase == ACKNOWLEDGED)
        return "an acknowledged object is current, and lacks its chunk";
    if (!u->was_free)
        return "the current object lacks its chunk, and has replaced another";
    return u->phase == FAILED && !u->touched ? "a failed writer has left a head without its chunk"
                                             : NULL;
}

const struct model model_objects = {
    .name = "objects",
    .rules = "objects",
    .scenarios = objects_scenarios,
    .scenario_count = KHO_COUNT_OF(objects_scenarios),
    .clauses = objects_clauses,
    .clause_count = KHO_COUNT_OF(objects_clauses),
    .state_size = sizeof(struct state),
    .hashed_bytes = sizeof(struct state),
    .init_state = objects_begin,
    .expand = objects_expand,
    .canonicalize = objects_canonicalize,
    .violation = objects_violation,
};
