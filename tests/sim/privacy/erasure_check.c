/* erasure_check.c: keeps words from all forms of the markers, and searches the disks for them.
 *
 * It keeps the words at STRIDE consecutive offsets in a marker, so a search needs to look only at
 * every STRIDE-th offset of a file. */
#include "tests/sim/privacy/erasure_check.h"

#include "tests/sim/privacy/word_table.h"

/* A match of LZ4 may reach into the first or the last few bytes of a marker by chance. */
enum { STRIDE = 32, MARGIN = 4, FILES_MAX = 256 };
_Static_assert(MARGIN + STRIDE + 8 + MARGIN == MARKER_BYTES, "the words must fit into a marker");

/* A data directory, and the markers that were last found in it. */
struct directory {
    struct kho_id incarnation;
    const char *node;
    bool destroyed;
    bool holds[MARKERS_MAX];
};

struct erasure_check {
    struct kho_random rng;
    struct word_table words; /* the tag is 1 + STRIDE * the marker + the word's number */
    uint32_t marker_count, erased_count;
    bool erased[MARKERS_MAX];
    struct directory *directories;
    size_t directory_count, directory_capacity;
};

void erasure_check_create(struct workload *w)
{
    w->erasure = calloc(1, sizeof *w->erasure);
    KHO_ASSERT(w->erasure != NULL);
    sim_rng(w->sim, "markers", 0, &w->erasure->rng);
}

void erasure_check_destroy(struct erasure_check *check)
{
    if (check == NULL)
        return;
    word_table_fini(&check->words);
    free(check->directories);
    free(check);
}

/* --- Markers ---------------------------------------------------------------------------------- */

/* Adds the words of a marker whose first word would be at `first`, as far as `bytes` has them. */
static void words_add(struct erasure_check *check, uint32_t marker, const uint8_t *bytes,
                      size_t len, size_t first)
{
    for (uint32_t i = 0; i < STRIDE; i++)
        if (first + i < len && first + i + 8 <= len)
            word_table_add(&check->words, kho_load64(bytes + (first + i)), 1 + marker * STRIDE + i);
}

uint32_t erasure_marker_make(struct workload *w, uint8_t ret_bytes[MARKER_BYTES])
{
    struct erasure_check *check = w->erasure;
    KHO_ASSERT(check->marker_count < MARKERS_MAX);
    for (size_t at = 0; at < MARKER_BYTES; at += 8)
        kho_store64(ret_bytes + at, kho_random_next(&check->rng));
    words_add(check, check->marker_count, ret_bytes, MARKER_BYTES, MARGIN);
    return check->marker_count++;
}

uint32_t erasure_marker_at(const struct workload *w, const uint8_t bytes[MARKER_BYTES])
{
    uint32_t tag = word_table_find(&w->erasure->words, kho_load64(bytes + MARGIN));
    return tag != 0 ? (tag - 1) / STRIDE : UINT32_MAX;
}

void erasure_marker_erased(struct workload *w, uint32_t marker)
{
    w->checked.erased += !w->erasure->erased[marker];
    w->erasure->erased_count++;
    w->erasure->erased[marker] = true;
}

void erasure_check_encrypting(struct workload *w, const struct cipher_text *text)
{
    struct cipher_text copy = *text;
    uint32_t tag;
    copy.to = NULL;
    for (size_t at = 0;
         (tag = word_table_search(&w->erasure->words, text->from, text->len, STRIDE, &at)) != 0;
         at += STRIDE) {
        if (copy.to == NULL) {
            copy.to = malloc(text->len);
            KHO_ASSERT(copy.to != NULL);
            fake_cipher_apply(&copy);
        }
        words_add(w->erasure, (tag - 1) / STRIDE, copy.to, text->len, at - (tag - 1) % STRIDE);
    }
    free(copy.to);
}

/* --- Data directories ------------------------------------------------------------------------- */

static struct directory *directory_of(struct erasure_check *check, const struct kho_id *incarnation)
{
    for (size_t i = 0; i < check->directory_count; i++)
        if (kho_id_equal(&check->directories[i].incarnation, incarnation))
            return &check->directories[i];
    check->directories = array_reserve(check->directories, check->directory_count,
                                       &check->directory_capacity, sizeof *check->directories);
    check->directories[check->directory_count] = (struct directory){.incarnation = *incarnation};
    return &check->directories[check->directory_count++];
}

struct search {
    struct workload *w;
    struct directory *directory;
    uint32_t shard;
    const struct vdisk *disk;
    bool excuses; /* the remains of misdirected writes do not count */
};

static void search_piece(void *arg, struct file_name name, const uint8_t *bytes, size_t len)
{
    const struct search *s = arg;
    const struct erasure_check *check = s->w->erasure;
    uint32_t tag;
    for (size_t at = 0; (tag = word_table_search(&check->words, bytes, len, STRIDE, &at)) != 0;
         at += STRIDE) {
        uint32_t marker = (tag - 1) / STRIDE;
        if (s->excuses && vdisk_holds_orphaned_write(s->disk, name, bytes + at, 8)) {
            (void)workload_exempts(s->w, EXEMPT_misdirected_remains, check->erased[marker]);
            continue;
        }
        s->directory->holds[marker] = true;
        if (check->erased[marker])
            sim_trace(s->w->sim,
                      "%s.%u: the file of kind %u with id %llu holds the erased value %u",
                      s->directory->node, s->shard, name.kind, (unsigned long long)name.id, marker);
    }
}

/* A node that runs on a recent snapshot still speaks for the directory that the snapshot has
 * replaced, so that directory loses the values that the node has removed. If the node returns to
 * the snapshot once more, those values come from the admin's copy, and do not count again. */
static void snapshot_search(struct workload *w, const struct node *node, bool excuses)
{
    struct directory snapshot = {.node = node->name};
    struct search s = {.w = w, .directory = &snapshot, .excuses = excuses};
    for (; s.shard < node->shard_count; s.shard++) {
        s.disk = node->shards[s.shard].disk;
        vdisk_visit(s.disk, search_piece, &s);
    }
    struct directory *replaced = directory_of(w->erasure, &node->incarnation);
    for (uint32_t marker = 0; marker < MARKERS_MAX; marker++)
        replaced->holds[marker] &= snapshot.holds[marker];
}

/* Searches the node's own data directory. A copy that an admin has made is out of kho's reach. */
static const struct directory *directory_search(struct workload *w, const struct node *node,
                                                bool excuses)
{
    if (node->cloned && w->recent.daemon != NULL)
        snapshot_search(w, node, excuses);
    const struct kho_id *own = node->cloned ? &node->own_identity.incarnation : &node->incarnation;
    struct search s = {.w = w, .directory = directory_of(w->erasure, own), .excuses = excuses};
    s.directory->node = node->name;
    memset(s.directory->holds, 0, sizeof s.directory->holds);
    for (; s.shard < node->shard_count; s.shard++) {
        s.disk = node->cloned ? node->own_disks[s.shard] : node->shards[s.shard].disk;
        vdisk_visit(s.disk, search_piece, &s);
    }
    return s.directory;
}

void erasure_declare_destroyed(struct workload *w, const struct kho_id *incarnation)
{
    directory_of(w->erasure, incarnation)->destroyed = true;
}

void erasure_check_wiping(struct workload *w, const struct node *node)
{
    (void)directory_search(w, node, true);
}

void erasure_check_disks(struct workload *w)
{
    const struct erasure_check *check = w->erasure;
    for (uint32_t i = 0; i < w->cluster->options.nodes; i++)
        (void)directory_search(w, &w->cluster->nodes[i], true);
    for (size_t i = 0; i < check->directory_count; i++) {
        const struct directory *directory = &check->directories[i];
        for (uint32_t marker = 0; marker < check->marker_count && !directory->destroyed; marker++)
            if (check->erased[marker] && directory->holds[marker])
                sim_fail(
                    w->sim,
                    "a receipt is complete, but a data directory of %s holds the erased value %u",
                    directory->node, marker);
    }
}

void erasure_check_empty(struct workload *w, const struct node *node)
{
    const struct directory *directory = directory_search(w, node, false);
    for (uint32_t marker = 0; marker < w->erasure->marker_count; marker++)
        if (directory->holds[marker])
            sim_fail(w->sim,
                     "the erasure of the drained node %s is complete, but it holds the value %u",
                     node->name, marker);
}

void erasure_check_writing(struct workload *w, const struct node_shard *s, const struct op *op)
{
    struct erasure_check *check = w->erasure;
    uint32_t tag;
    if (check->erased_count == 0 || s->node->cloned)
        return;
    for (size_t at = 0;
         (tag = word_table_search(&check->words, op->data, op->len, STRIDE, &at)) != 0;
         at += STRIDE)
        if (check->erased[(tag - 1) / STRIDE] &&
            !directory_of(check, &s->node->incarnation)->destroyed)
            sim_fail(w->sim,
                     "a receipt is complete, but %s.%u writes the erased value %u to its disk",
                     s->node->name, s->number, (tag - 1) / STRIDE);
}

/* --- Skipped segments ------------------------------------------------------------------------- */

/* Counts the segment files whose ids are below `below`. Sets *ret_newest to the highest id among
 * them, or to 0. */
static uint64_t segments_below(const struct vdisk *disk, uint64_t below, uint64_t *ret_newest)
{
    struct file_found files[FILES_MAX];
    size_t file_count = kho_min(vdisk_list(disk, files, FILES_MAX), FILES_MAX);
    uint64_t count = 0;
    *ret_newest = 0;
    for (size_t i = 0; i < file_count; i++) {
        struct file_name name = files[i].name;
        if (name.kind != FILE_SEGMENT || name.temporary || name.id >= below)
            continue;
        *ret_newest = kho_max(*ret_newest, name.id);
        count++;
    }
    return count;
}

/* Only a shard's newest segment can be unwritten, so all others are below the erasure boundary. */
void erasure_note_start(const struct workload *w, struct erasure_start *ret_start)
{
    for (uint32_t i = 0; i < w->cluster->options.nodes; i++) {
        const struct node *node = &w->cluster->nodes[i];
        ret_start->incarnations[i] = node->incarnation;
        for (uint32_t k = 0; k < node->shard_count; k++)
            (void)segments_below(node->shards[k].disk, UINT64_MAX, &ret_start->below[i][k]);
    }
}

void erasure_count_skipped(struct workload *w, const struct erasure_start *start)
{
    for (uint32_t i = 0; i < w->cluster->options.nodes; i++) {
        const struct node *node = &w->cluster->nodes[i];
        if (node->cloned || !kho_id_equal(&node->incarnation, &start->incarnations[i]) ||
            workload_map_index(w, workload_newest_map(w), node) < 0)
            continue;
        for (uint32_t k = 0; k < node->shard_count; k++)
            w->checked.segments_skipped +=
                segments_below(node->shards[k].disk, start->below[i][k], &(uint64_t){0});
    }
}
