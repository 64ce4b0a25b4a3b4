/* dump.c: see dump.h.
 *
 * A *stream* writes one feed to a series of files. Each is a temporary file, which is synced and
 * renamed. It becomes a piece (point.h) after a while, and if the backup is stopped or loses the
 * cluster. The next attempt continues each stream at the cursor of its last piece. A continued feed
 * ends with a whole new round, so the point has all writes from before that attempt too.
 *
 * A point begins with a single stream, so a small one needs no threads, and is a single file. If a
 * round turns out to be large and several threads are allowed, that stream ends its piece, and each
 * lane continues its cursor. When all lanes have caught up, the single stream goes on with the
 * oldest of their cursors.
 *
 * Failure: the point exists only once its last file has its name. */
#include "client/tools/ops/backup/create/dump.h"

#include <internal/base/clock.h>
#include <internal/base/hash.h>

#include "client/tools/ops/backup/repository/point_index.h"
#include "client/tools/ops/base/atomic_file.h"
#include "client/tools/ops/base/directory.h"
#include "client/tools/ops/base/memory.h"
#include "client/tools/ops/cluster/lanes.h"
#include "client/tools/ops/copy/copy.h"
#include "client/tools/ops/copy/pages.h"
#include "client/tools/ops/repair/purge_delay.h"

enum { POLL_MS = 250, PIECE_MS = 15 * 60 * 1000 };
enum { PIECES_MAX = UINT16_MAX - 4 * LANES_MAX }; /* leaves numbers for the pieces that must end */
/* A round is large after this many full pages. If the user asks for lanes, one page is enough. */
enum { LARGE_PAGES = 16, PAGE_RECORDS = 4096, PAGE_BYTES = 4 << 20 };
enum { WORTH_KEEPING_BYTES = 256 << 10 }; /* a point of this size delays the purge */
enum { FENCE_MARGIN_MS = 3600 * 1000 };   /* how far a first fence may be before the start */

struct writing {
    const struct dump *dump;
    char *path, *unfinished; /* the temporary file and the pieces are named after these */
    uint64_t first_started_ms;
    bool delays_purge;
    unsigned threads;
    /* While point->lanes is not 0, these are the headers for the next piece of each lane. */
    struct point lanes[LANES_MAX];
};

struct stream {
    struct writing *writing;
    struct lane *lane; /* NULL in the single stream */
    struct remote *remote;
    const struct ops_observer *observer;
    /* The header for the next file. Its counts cover the finished ones, and its cursor `to` also
     * covers the pages of the current file. */
    struct point *point;
    struct pages pages;
    uint64_t page_count, records, bytes; /* what has been read */
    bool complete;                       /* the current file is the stream's last */
    int interruption; /* the error for which the current file has become a piece, or 0 */
    bool unwritable;  /* the latest error came from writing a file */
};

static bool proceed_cb(void *writing)
{
    const struct dump *dump = ((struct writing *)writing)->dump;
    const struct backup_options *options = dump->options;
    dump->alive(dump->alive_arg);
    return options->proceed == NULL || options->proceed(options->arg);
}

static bool is_of_lane(const struct stream *stream)
{
    return stream->point != stream->writing->dump->point;
}

/* --- Keeping the deletions -------------------------------------------------------------------- */

static uint64_t purge_delay_id(const struct writing *writing)
{
    char *name = directory_name(writing->unfinished);
    uint64_t id = XXH3_64bits(name, strlen(name));
    free(name);
    return id;
}

/* Asks the repairs to keep the tombstones that the point needs. If that fails, the point can still
 * end within the collection's keep-deletes. */
static void delay_purge(struct writing *writing)
{
    const struct dump *dump = writing->dump;
    uint64_t since_ms = kho_feed_cursor_time_ms(&dump->point->to), nodes_ms;
    if (writing->delays_purge)
        return;
    writing->delays_purge = true;
    if (since_ms == 0) {
        since_ms = writing->first_started_ms - FENCE_MARGIN_MS;
        if (kho_cluster_date(dump->remote->connection->client, &nodes_ms) == 0)
            since_ms = since_ms + nodes_ms - wall_clock_ms();
    }
    if (remote_prepare(dump->remote, HEALTH_COLLECTION) == 0)
        purge_delay_set(dump->remote->connection, purge_delay_id(writing), since_ms);
}

/* --- A stream --------------------------------------------------------------------------------- */

/* Decides whether the stream is complete, now that its feed has caught up. */
static int end_round(struct stream *stream)
{
    const struct dump *dump = stream->writing->dump;
    int rc = is_of_lane(stream) || dump->catalog->lock >= 0 ? 1 : dump->round_ended(dump->arg);
    stream->complete = rc > 0;
    stream->unwritable = status_is_errno(rc) && !copy_is_transient(rc);
    return rc < 0 ? rc : 0;
}

/* Divides the single stream into lanes and delays the purge, once it has read enough for that. The
 * pages of a survey (R9.7) are empty, so a large collection is divided before its scan has
 * begun. */
static void consider_size(struct stream *stream)
{
    struct writing *writing = stream->writing;
    uint64_t pages = stream->records == 0
                         ? stream->page_count
                         : kho_max(stream->records / PAGE_RECORDS, stream->bytes / PAGE_BYTES);
    bool large = pages >= (stream->remote->connection->target.lanes != 0 ? 1 : LARGE_PAGES);
    if (large && writing->threads > 1)
        stream->point->lanes = (uint8_t)writing->threads;
    if (large || stream->bytes >= WORTH_KEEPING_BYTES)
        delay_purge(writing);
}

/* Writes the feed to a file, up to the end of the stream or of a piece. A piece ends after
 * PIECE_MS, or when the point is divided into lanes. A ledger's point is always a single file. */
static int write_records(struct stream *stream, struct point_indexer *indexer)
{
    struct point *point = stream->point;
    const uint64_t piece_due_ms = clock_ms() + PIECE_MS;
    const struct kho_feed_cursor began = point->to;
    const bool in_pieces = point->kind != KHO_COLLECTION_LEDGER && point->pieces < PIECES_MAX;
    unsigned failures = 0;
    bool may_end = false; /* a piece that ended here would save the next attempt some work */
    int rc = 0;
    while (rc == 0 && !stream->complete && point->lanes == 0 &&
           !(may_end && clock_ms() >= piece_due_ms)) {
        struct page page;
        bool proceed =
            stream->lane != NULL ? lane_proceeds(stream->lane) : proceed_cb(stream->writing);
        rc = proceed ? pages_next(&stream->pages, POLL_MS, &page) : KHO_ECANCELED;

        /* The result 0 means that no page has arrived yet. */
        if (rc <= 0) {
            rc = rc < 0 && proceed && copy_retry(rc, &failures) ? 0 : rc;
            continue;
        }

        failures = 0;
        rc = 0;
        for (size_t i = 0; rc == 0 && i < page.completion.count; i++) {
            rc = point_indexer_add(indexer, &page.completion.records[i]);
            stream->bytes +=
                page.completion.records[i].key_len + page.completion.records[i].value_len;
        }
        stream->unwritable = rc != 0;

        stream->page_count++;
        stream->records += page.completion.count;
        bool caught_up = page.completion.done != 0;
        kho_completions_release(&page.completion, 1);
        point->to = stream->pages.cursor;
        may_end = in_pieces && memcmp(&point->to, &began, sizeof began) != 0;

        const struct ops_progress progress = {
            .what = point->collection, .records = stream->records, .bytes = stream->bytes};
        ops_progress(stream->observer, &progress);

        if (rc == 0 && caught_up)
            rc = end_round(stream);
        else if (rc == 0 && in_pieces && !is_of_lane(stream))
            consider_size(stream);
    }
    ops_progress(stream->observer, NULL);

    /* After a stop or a transient error, a file that has advanced the cursor becomes a piece, so
     * that the next attempt can continue from it. */
    if (!may_end || stream->unwritable || (rc != KHO_ECANCELED && !copy_is_transient(rc)))
        return rc;
    stream->interruption = rc;
    return 0;
}

/* Completes the header of the point's last file. Returns 0, DUMP_UNCHANGED or an error. */
static int end_point(const struct stream *stream)
{
    const struct dump *dump = stream->writing->dump;
    struct point *point = stream->point;
    struct kho_collection_info now = {.id = 0};
    uint64_t nodes_ms;
    /* If another collection has taken the name, the point could hold the records of that one. */
    int rc = dump->collection != NULL ? remote_find(stream->remote, point->collection, &now) : 0;
    if (rc != 0 || now.id != point->collection_id)
        return rc != 0 ? rc : KHO_ECOLLECTIONGONE;

    /* The collection may have been locked since the point began. */
    point->locked |= now.locked_for_s != 0;

    /* If this machine's clock is slow, a restore must not take a point for older than its records.
     */
    if (kho_cluster_date(stream->remote->connection->client, &nodes_ms) != 0)
        nodes_ms = kho_feed_cursor_time_ms(&point->to);
    point->ended_ms = kho_max(wall_clock_ms(), nodes_ms);
    return dump->optional && point->pieces + stream->records == 0 ? DUMP_UNCHANGED : 0;
}

/* Writes the records and the header of one file, and adds them to the stream's counts. */
static int write_contents(struct stream *stream, struct point_writer *writer,
                          struct point_indexer *indexer)
{
    /* `unwritable` tells stream_run() whether to blame the cluster or the directory for an
     * error. */
    stream->unwritable = false;
    int rc = write_records(stream, indexer);
    stream->point->ended_ms = wall_clock_ms();
    if (rc == 0 && stream->complete && !is_of_lane(stream))
        rc = end_point(stream);
    if (rc != 0)
        return rc;

    const struct dump *dump = stream->writing->dump;
    stream->unwritable = true;
    for (size_t i = 0; rc == 0 && i < dump->record_count; i++)
        rc = point_indexer_add(indexer, &dump->records[i]);
    rc = rc != 0 ? rc : point_indexer_flush(indexer);

    /* A file's header counts only its own records, whereas the stream counts all of its files. */
    struct point header = *stream->point;
    header.records = writer->point.records;
    header.size = writer->point.size;
    writer->point = header;
    rc = rc != 0 ? rc : point_writer_end(writer);

    stream->point->records += writer->point.records;
    stream->point->size += writer->point.size;
    return rc;
}

/* Gives a file and its index their names, or removes them if `rc` is not 0. */
static int close_file(struct stream *stream, struct atomic_file *file,
                      struct point_indexer *indexer, int rc)
{
    const struct dump *dump = stream->writing->dump;
    const char *unfinished = stream->writing->unfinished;
    struct point *point = stream->point;
    bool last = stream->complete && !is_of_lane(stream);
    KHO_ASSERT(!last || dump->catalog->lock >= 0);

    /* A full point gets its number only now. Its pieces must have their names before its last file
     * does, because that makes the point exist. */
    if (rc == 0 && last && point->parent == 0)
        rc = catalog_number_pieces(dump->catalog, point);

    /* Only now is it known whether the file is a piece or the last one, so its final name is set
     * here. */
    free(file->file);
    file->file =
        last ? catalog_path(dump->catalog, point) : catalog_piece_path(unfinished, point->pieces);
    char *index = catalog_index_path(last ? file->file : unfinished, point->pieces);
    rc = atomic_file_close(file, point_indexer_destroy(indexer, index, rc));
    free(index);

    /* The lanes take the numbers in turn. */
    if (!last)
        point->pieces += is_of_lane(stream) ? dump->point->lanes : 1;
    return rc;
}

static int write_file(struct stream *stream)
{
    const struct writing *writing = stream->writing;
    const struct dump *dump = writing->dump;
    const struct keyring *keyring = &dump->options->keyring;
    struct encrypted_writer *encrypter = NULL;
    struct point_indexer *indexer = NULL;
    struct point_writer writer = {.out = NULL};
    struct atomic_file file;

    /* Lanes write at the same time, so each names its temporary file after its piece. */
    char *piece = catalog_piece_path(writing->unfinished, stream->point->pieces);
    int rc = atomic_file_open_for_job(&file, is_of_lane(stream) ? piece : writing->path);
    free(piece);
    stream->unwritable = true;
    if (rc != 0)
        return rc;

    char *index = catalog_index_path(writing->unfinished, stream->point->pieces);
    int separator = dump->collection != NULL ? dump->collection->separator : -1;
    if (stream->point->encrypted)
        rc = encrypted_writer_create(keyring, file.out, ENCRYPTED_HEADER_LAST, &encrypter);
    if (rc == 0)
        rc = point_writer_init(&writer,
                               encrypter != NULL ? encrypted_writer_stream(encrypter) : file.out,
                               stream->point, dump->map);
    if (rc == 0)
        rc = point_indexer_create(&writer, keyring, separator, index, &indexer);
    if (rc == 0)
        rc = write_contents(stream, &writer, indexer);

    rc = close_file(stream, &file, indexer, encrypted_writer_destroy(encrypter, rc));
    point_writer_fini(&writer);
    free(index);
    return rc;
}

static const char *const DENIED[] = {
    [KHO_COLLECTION_ORDINARY] = "access denied; ask an admin to grant list on it, or to drop it if "
                                "it is a temporary copy, or name only the other collections",
    [KHO_COLLECTION_HOLD] = "access to this legal hold is denied; ask an admin to grant list with "
                            "the purpose 'backup' on its collection, or on the hold itself",
    [KHO_COLLECTION_LEDGER] = "access to this erasure ledger is denied; ask an admin to grant list "
                              "on its collection"};

/* Describes `rc` if it is an error, and returns it. */
static int describe(const struct point *point, int rc, struct ops_error *error)
{
    return rc >= 0 ? rc
                   : ops_fail(error, rc, "%s was not backed up: %s", point->collection,
                              rc == KHO_EDENIED ? DENIED[point->kind] : ops_strerror(rc));
}

/* Writes files until the stream is complete or divided. If it is already complete, it writes one
 * without records. */
static int stream_run(struct stream *stream, struct ops_error *error)
{
    const bool reads = !stream->complete;
    int rc;
    if (reads)
        pages_init(&stream->pages, stream->remote, stream->writing->dump->collection,
                   &stream->point->to);
    stream->pages.follower.observer = stream->observer;

    do
        rc = write_file(stream);
    while (rc == 0 && !stream->complete && stream->point->lanes == 0 && stream->interruption == 0);
    if (reads)
        pages_fini(&stream->pages);

    if (rc != 0 && stream->unwritable)
        return ops_fail(error, rc, "cannot write %s: %s; the earlier points are intact",
                        stream->writing->path, kho_strerror(rc));
    return describe(stream->point, rc != 0 ? rc : stream->interruption, error);
}

/* --- Lanes ------------------------------------------------------------------------------------ */

/* Lets the point's lanes, if it has any, begin where the single stream has ended. */
static void divide(struct writing *writing)
{
    const struct point *point = writing->dump->point;
    for (unsigned i = 0; i < point->lanes; i++) {
        struct point *lane = &writing->lanes[i];
        *lane = *point;
        lane->parent = point->pieces;
        lane->pieces += i;
        lane->records = lane->size = lane->lanes = 0;
    }
}

static int lane_work(struct lane *lane, void *arg, struct ops_error *error)
{
    struct writing *writing = arg;
    struct remote remote;
    struct stream stream = {.writing = writing,
                            .lane = lane,
                            .remote = &remote,
                            .observer = &lane->observer,
                            .point = &writing->lanes[lane->index]};
    int rc = remote_init_lane(&remote, writing->dump->remote, lane, error);
    if (rc == 0)
        rc = stream_run(&stream, error);
    remote_fini(&remote);
    return rc;
}

/* Runs the lanes until each has caught up, and joins them. */
static int write_lanes(struct writing *writing, struct ops_error *error)
{
    struct point *point = writing->dump->point, *end = writing->lanes + point->lanes;
    struct lanes lanes = {.count = point->lanes,
                          .threads = writing->threads,
                          .work = lane_work,
                          .proceed = proceed_cb,
                          .arg = writing,
                          .observer = writing->dump->options->observer,
                          .progress = {.what = point->collection, .records = point->records}};
    int rc = lanes_run(&lanes, error);
    if (rc != 0)
        return rc;

    /* The single stream continues after the highest piece, and at the oldest of the lanes'
     * cursors. A lane has the number of its next piece, which is `lanes` above its last one. */
    for (const struct point *lane = writing->lanes; lane < end; lane++)
        point->pieces = (uint32_t)kho_max(point->pieces, lane->pieces - point->lanes + 1);
    point->to = writing->lanes[0].to;
    for (struct point *lane = writing->lanes; rc == 0 && lane < end; lane++) {
        rc = describe(point, kho_feed_cursor_merge(&point->to, &lane->to), error);
        /* Empty pieces fill the gaps in the numbers. */
        while (rc == 0 && lane->pieces < point->pieces)
            rc = stream_run(&(struct stream){.writing = writing, .point = lane, .complete = true},
                            error);
        point->records += lane->records;
        point->size += lane->size;
    }
    point->lanes = 0;
    return rc;
}

/* --- The dump --------------------------------------------------------------------------------- */

static bool is_continuable(const struct dump *dump, const struct point *piece)
{
    const struct point *point = dump->point;
    bool numbered_later = dump->catalog->lock < 0;
    return point_same_collection(piece, point) && piece->dataset == point->dataset &&
           (numbered_later || piece->number == point->number) &&
           strcmp(piece->collection, point->collection) == 0 &&
           piece->encrypted == point->encrypted && piece->key_id == point->key_id &&
           (piece->pieces == 0 || piece->id == point->id) && piece->pieces < PIECES_MAX &&
           piece->lanes <= LANES_MAX;
}

/* Advances a stream past an earlier attempt's piece. Returns false if no stream has reached it. */
static bool adopt(struct writing *writing, const struct point *piece, bool after_gap)
{
    struct point *point = writing->dump->point;

    /* A piece of the single stream has the point's parent. That of a lane has the number at which
     * the lanes began instead; see divide(). */
    if (piece->parent == point->parent && !after_gap) {
        point->id = piece->id;
        point->number = piece->number;
        point->to = piece->to;
        point->pieces = piece->pieces + 1;
        point->lanes = piece->lanes;
        divide(writing);
    } else {
        if (point->lanes == 0 || piece->parent != point->pieces)
            return false;

        /* The lanes take the numbers in turn. A piece counts only if its lane has all earlier
         * ones. */
        struct point *lane = &writing->lanes[(piece->pieces - point->pieces) % point->lanes];
        if (lane->pieces != piece->pieces)
            return false;
        lane->to = piece->to;
        lane->pieces += point->lanes;
    }

    point->records += piece->records;
    point->size += piece->size;
    writing->first_started_ms = kho_min(writing->first_started_ms, piece->started_ms);
    return true;
}

/* Returns the highest number among the point's pieces. Any number of them may have been deleted. */
static uint32_t highest_piece(const struct writing *writing)
{
    const char *name = strrchr(writing->unfinished, '/') + 1;
    char *pattern = ops_format("%.*s.*.+([0-9])", (int)(strrchr(name, '.') - name), name);
    struct path_list list = {0};
    uint64_t highest = 0;
    if (directory_list(writing->dump->options->dir, pattern, &list) != 0)
        highest = UINT16_MAX;
    for (size_t i = 0; i < list.count; i++)
        highest = kho_max(highest, strtoul(strrchr(list.paths[i], '.') + 1, NULL, 10));
    path_list_fini(&list);
    free(pattern);
    return (uint32_t)kho_min(highest, UINT16_MAX);
}

/* Adopts the pieces of an earlier attempt. It removes all others, because they could later seem to
 * follow a new piece. Returns 0 or -errno. */
static int resume(struct writing *writing, struct ops_error *error)
{
    const struct dump *dump = writing->dump;
    bool gap = false, discarded = false;
    /* The pieces of an incremental point have its number, which no finished point may have. */
    KHO_ASSERT(dump->point->parent == 0 ||
               (dump->catalog->lock >= 0 &&
                catalog_find(dump->catalog, dump->point->collection, dump->point->number) == NULL));

    for (uint32_t i = 0, last = 0; i <= last; i++) {
        struct point piece;
        bool adopted = catalog_piece_header(dump->catalog, writing->unfinished, i, &piece) &&
                       is_continuable(dump, &piece) && adopt(writing, &piece, gap);
        int rc = adopted ? 0 : catalog_remove_piece(writing->unfinished, i);
        if (rc < 0)
            return ops_fail(error, rc, "cannot remove the outdated piece %u of %s: %s", i,
                            writing->unfinished, kho_strerror(rc));

        bool removed = rc > 0;
        gap |= !adopted;
        discarded |= removed;

        /* The directory is listed only if piece 0 shows that there was an earlier attempt. The
         * lanes' temporary files may have higher numbers than any piece. */
        if (i == 0 && (adopted || removed))
            last = highest_piece(writing) + LANES_MAX;
    }

    if (discarded)
        ops_warn(
            dump->options->observer,
            "%s: pieces of an unfinished point are damaged, or belong to another collection or "
            "master key, so their records are read again",
            dump->point->collection);
    return 0;
}

int dump_run(const struct dump *dump, struct ops_error *error)
{
    struct point *point = dump->point;
    struct connection *connection = dump->remote->connection;
    struct writing writing = {.dump = dump,
                              .path = catalog_path(dump->catalog, point),
                              .unfinished = catalog_unfinished_path(dump->catalog, point),
                              .first_started_ms = point->started_ms,
                              .threads = lanes_choose(connection, LANE_SCAN_BYTES)};

    point->to = point->from;
    int rc = resume(&writing, error);

    /* A continued point needs all deletions since its first attempt. */
    if (point->pieces > 0)
        delay_purge(&writing);

    /* The single stream may end early if a round is large, and then sets point->lanes. The lanes
     * then read that round, and the single stream takes over again. A point of the policy has no
     * feed, so its stream is complete from the start. */
    do {
        struct stream single = {.writing = &writing,
                                .remote = dump->remote,
                                .observer = dump->options->observer,
                                .point = point,
                                .complete = dump->collection == NULL};
        if (rc == 0 && point->lanes != 0 && (rc = write_lanes(&writing, error)) == 0)
            rc = describe(point, end_round(&single), error);
        if (rc == 0)
            rc = stream_run(&single, error);
        divide(&writing);
    } while (rc == 0 && point->lanes != 0);

    if (rc == KHO_ECURSOR)
        (void)catalog_remove_pieces(writing.unfinished); /* else the next attempt ends here too */

    /* After any other failure, the next attempt continues the point, and still needs the
     * tombstones. */
    if (writing.delays_purge && (rc >= 0 || rc == KHO_ECURSOR))
        purge_delay_set(connection, purge_delay_id(&writing), 0);
    free(writing.unfinished);
    free(writing.path);
    return rc;
}
