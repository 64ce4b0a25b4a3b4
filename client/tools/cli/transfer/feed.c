/* feed.c: `kho feed` prints the changes of a collection as JSON lines, and keeps its cursor in a
 * file.
 *
 * A page is printed and flushed before its cursor is stored, and the file is replaced atomically.
 * Wherever the process dies, the next run may therefore repeat changes, but misses none. The file
 * has one line: the cursor in hex, a space, and the part, such as "1/1".
 *
 * With --follow, a temporary failure is reported once, and the page is requested again. Any other
 * failure ends the command. If the feed itself has failed, and not the output or the file, the
 * command first stores the cursor of what it has printed. */
#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include <internal/base/object_access.h>
#include <kho/feed.h>

#include "client/lib/object/head.h"
#include "client/tools/cli/common/commands.h"
#include "client/tools/cli/common/connect.h"
#include "client/tools/cli/output/print.h"
#include "client/tools/cli/output/progress.h"
#include "client/tools/cli/output/record_json.h"
#include "client/tools/cli/output/record_line.h"
#include "client/tools/ops/base/atomic_file.h"
#include "client/tools/ops/base/directory.h"
#include "client/tools/ops/copy/pages.h"

enum {
    CURSOR_DIGITS = 2 * sizeof(struct kho_feed_cursor),
    PART_TEXT_SIZE = sizeof "1024/1024",
    LINE_SIZE = CURSOR_DIGITS + 1 + PART_TEXT_SIZE + 1,
    OUTPUT_BUFFER_BYTES = 64 << 10,
    RETRY_MS = 500
};

/* The seconds between two writes of the cursor file: STORE_CHANGED_S if changes were printed, else
 * STORE_IDLE_S. A write takes two syncs, so it is not done after every page. */
static const double STORE_CHANGED_S = 0.25, STORE_IDLE_S = 10;

struct following {
    const char *collection;
    const char *file; /* the path of the cursor's file, or NULL if the cursor is not kept */
    char part[PART_TEXT_SIZE];
    struct kho_feed_cursor cursor; /* the position after the latest page */
    bool unstored;                 /* `cursor` is newer than the file */
    double store_at;               /* when to store it, by seconds_now() */
    double stored_at;
    struct ops_progress progress;
    int status; /* the result of the latest request for a page */
    struct waited_status page;
    bool caught_up, interrupted;
    bool objects; /* the collection holds objects, so only heads are printed */
};

/* --- The cursor ------------------------------------------------------------------------------- */

/* Initialises the cursor from --from and --part. Returns false after printing an error. */
static bool cursor_from_options(const struct args *args, struct following *f)
{
    const char *from = args_text(args, "from"), *text = args_text(args, "part");
    bool now = from != NULL && strcmp(from, "now") == 0;
    if (from != NULL && !now && strcmp(from, "start") != 0)
        return args_fail(args, "invalid --from '%s': use start or now", from);
    char *end;
    text = text != NULL ? text : "1/1";
    unsigned part = (unsigned)strtoul(text, &end, 10);
    unsigned parts = *end == '/' ? (unsigned)strtoul(end + 1, NULL, 10) : 0;

    /* Only a valid text equals the formatted numbers, so the comparison checks its syntax. */
    int len = snprintf(f->part, sizeof f->part, "%u/%u", part, parts);
    if (len >= PART_TEXT_SIZE || strcmp(f->part, text) != 0 ||
        kho_feed_cursor_init(now ? KHO_FEED_FROM_NOW : KHO_FEED_FROM_START, part - 1, parts,
                             &f->cursor) != 0)
        return args_fail(args, "invalid --part '%s': use K/N, with K from 1 to N and N up to 1024",
                         text);
    return true;
}

/* Loads the cursor from its file, if that exists. Returns an exit code. */
static int cursor_load(struct following *f)
{
    char line[LINE_SIZE] = {0};
    FILE *in = fopen(f->file, "re");
    if (in == NULL && errno == ENOENT)
        return EXIT_OK;
    size_t len = in != NULL ? fread(line, 1, sizeof line - 1, in) : 0;
    int error = in == NULL || ferror(in) ? -errno : 0;
    if (in != NULL)
        fclose(in);
    if (error != 0)
        return report_error(error, "cannot read %s: %s", f->file, kho_strerror(error));

    /* The file has one line: the cursor in hex, a space, and the part. */
    bool whole = len > CURSOR_DIGITS + 1 && line[CURSOR_DIGITS] == ' ' && line[len - 1] == '\n';
    if (whole)
        line[CURSOR_DIGITS] = line[len - 1] = '\0';
    if (!whole || !hex_decode(line, f->cursor.bytes, sizeof f->cursor.bytes))
        return report_error(KHO_ECURSOR,
                            "%s is not a cursor that 'kho feed' has written; give another file, or "
                            "remove it to start again",
                            f->file);

    const char *part = line + CURSOR_DIGITS + 1;
    if (strcmp(part, f->part) == 0)
        return EXIT_OK;
    report_message("%s is the cursor of part %s, not of %s; give --part %s, or another file",
                   f->file, part, f->part, part);
    return EXIT_USAGE;
}

/* Writes the cursor to its file. The caller has flushed stdout. If stdout is a file, it is synced
 * first, so that the cursor is never ahead of the output. Returns an exit code. */
static int cursor_store(struct following *f)
{
    char hex[CURSOR_DIGITS + 1], line[LINE_SIZE];
    if (f->file == NULL || !f->unstored)
        return EXIT_OK;

    int error = file_sync_with_name(STDOUT_FILENO, "/dev/stdout");
    if (error != 0)
        return report_error(error, "cannot sync the output: %s", kho_strerror(error));

    hex_encode(f->cursor.bytes, sizeof f->cursor.bytes, hex);
    int len = snprintf(line, sizeof line, "%s %s\n", hex, f->part);
    error = atomic_file_write(f->file, line, (size_t)len);
    if (error != 0)
        return report_error(error, "cannot write %s: %s", f->file, kho_strerror(error));
    f->unstored = false;
    f->stored_at = seconds_now();
    f->store_at = f->stored_at + STORE_IDLE_S;
    return EXIT_OK;
}

/* --- Pages ------------------------------------------------------------------------------------ */

/* Prints a newline if stdout is a file that ends in half a line, as a killed run may leave it.
 * Otherwise the first change would become part of that line, and the reader would miss it. */
static void end_incomplete_line(void)
{
    struct stat output;
    char last;
    if (fstat(STDOUT_FILENO, &output) != 0 || !S_ISREG(output.st_mode) || output.st_size == 0)
        return;
    int fd = open("/proc/self/fd/1", O_RDONLY | O_CLOEXEC); /* stdout itself is write-only */
    if (fd >= 0 && pread(fd, &last, 1, output.st_size - 1) == 1 && last != '\n')
        putchar('\n');
    if (fd >= 0)
        close(fd);
}

static void print_object_change(const struct kho_result *result)
{
    struct object_info info;
    if (!object_key_is_head(result->key, result->key_len))
        return;
    const struct kho_result shown = head_decode(result, &info);
    json_t *json = object_json(&shown, false, &info);
    json_object_set_new(json, "deleted", json_boolean(result->deleted));
    print_json_line(json);
}

static void page_cb(struct kho *client, int status, const struct kho_result *results, size_t count,
                    const struct kho_feed_cursor *cursor, int caught_up, void *arg)
{
    struct following *f = arg;
    waited_status_cb(client, status, &f->page);
    if (status != 0)
        return;
    for (size_t i = 0; i < count; i++) {
        if (f->objects)
            print_object_change(&results[i]);
        else
            record_line_print(&results[i], RECORD_LINE_CHANGE);
        f->progress.bytes += results[i].value_len;
    }
    f->progress.records += count;

    /* Printed changes shorten the time until the cursor is stored. Even an empty page of a first
     * round may lower the fence, so its cursor may be due at once (R9.6). */
    if (count > 0)
        f->store_at = f->stored_at + STORE_CHANGED_S;
    else if (pages_cursor_is_due(&f->cursor, cursor))
        f->store_at = 0;
    f->cursor = *cursor;
    f->unstored = true;
    f->caught_up = caught_up != 0;
}

static void interrupted_cb(void *arg)
{
    ((struct following *)arg)->interrupted = true;
}

/* Prints one page, or sets f->status to its error. */
static void print_page(struct following *f, struct connection *connection, struct kho_feed *feed)
{
    int rc = kho_feed_next(connection->client, feed, connection->deadline_ms, page_cb, f, NULL);
    f->status = connection_await(connection, rc, &f->page);
    if (f->status == 0 && !isatty(STDOUT_FILENO))
        ops_progress(&terminal_observer, &f->progress);
    else
        ops_progress(&terminal_observer, NULL);
}

/* Returns true if the failure may be temporary. That includes nodes that refuse writes, because a
 * feed may have to rewrite a record whose write is in doubt. */
static bool may_pass(int status)
{
    return kho_error_is_retryable(status) || status == KHO_EUNKNOWN || status == KHO_ENOSPACE ||
           status == KHO_EFULL || status == KHO_EREADONLY;
}

/* Prints pages until the feed has caught up, or with `follow` until it is interrupted. Returns an
 * exit code for output and cursor file errors. Errors of the feed itself go to f->status. */
static int print_pages(struct following *f, struct connection *connection, struct kho_feed *feed,
                       bool follow)
{
    while (!f->interrupted && (follow || !f->caught_up)) {
        int before = f->status;
        print_page(f, connection, feed);

        /* The page is flushed before its cursor is stored, so that a crash can repeat changes but
         * cannot skip any. */
        if (!print_flush())
            return EXIT_OTHER;
        int code = seconds_now() >= f->store_at ? cursor_store(f) : EXIT_OK;
        if (code != EXIT_OK)
            return code;

        if (f->status == 0)
            continue;
        if (!follow || !may_pass(f->status))
            break;
        if (f->status != before)
            report_message("%s: %s; the feed waits and tries again", f->collection,
                           ops_strerror(f->status));
        connection_sleep(connection, RETRY_MS);
    }

    return cursor_store(f);
}

static int feed_run(const struct args *args)
{
    struct following f = {.collection = args->words[0], .file = args_text(args, "cursor")};
    struct kho_feed *feed = NULL;
    if (!cursor_from_options(args, &f))
        return EXIT_USAGE;
    int code = f.file != NULL ? cursor_load(&f) : EXIT_OK;
    struct connection *connection = code == EXIT_OK ? connection_open(args, &code) : NULL;
    if (connection == NULL)
        return code;

    /* Each page is flushed, so a large buffer delays nothing. */
    static char output_buffer[OUTPUT_BUFFER_BYTES];
    setvbuf(stdout, output_buffer, _IOFBF, sizeof output_buffer);
    end_incomplete_line();
    f.progress.what = "feed";
    connection_on_interrupt(connection, interrupted_cb, &f);

    /* For objects, the feed needs only what their heads say, and not their data. */
    f.objects = connection_has_objects(connection, f.collection);

    /* The limit on the length skips the large chunks. The disk order lets a first round read the
     * records with a scan (R9.7), unless the feed is of objects or has several parts. */
    const struct kho_feed_options options = {.headers_only = f.objects ? FEED_LOOK_UP : 0,
                                             .disk_order = 1,
                                             .value_len_max = f.objects ? OBJECT_HEAD_MAX : 0};
    f.status = kho_feed_open(connection->client, f.collection, &f.cursor, &options, &feed);
    code = f.status == 0 ? print_pages(&f, connection, feed, args_flag(args, "follow")) : EXIT_OK;
    ops_progress(&terminal_observer, NULL);

    if (f.status == KHO_ECURSOR && f.file != NULL)
        code = report_error(f.status, "%s: %s, by removing %s", f.collection,
                            kho_strerror(f.status), f.file);
    else if (f.status != 0)
        code = report_error(f.status, "%s: %s", f.collection, ops_strerror(f.status));
    else if (code == EXIT_OK && !f.caught_up && !args_flag(args, "follow"))
        code = report_error(KHO_ECANCELED, "%s: interrupted before the feed had caught up",
                            f.collection);

    kho_feed_close(connection->client, feed);
    connection_close(connection);
    return code;
}

static const struct option_spec feed_options[] = {
    {"cursor", "FILE", "Resume from the cursor in FILE if it exists, and keep it up to date."},
    {"from", "start|now", "Without a stored cursor: begin with all records (default), or now."},
    {"follow", NULL, "Keep printing changes until interrupted."},
    BULK_RATE_OPTION,
    {"part", "K/N", "Print only part K of N, so that N consumers can share the work."},
    {NULL, NULL, NULL},
};

const struct command command_feed = {
    .words = "feed",
    .arguments = "COLLECTION",
    .summary = "Print the changes of a collection.",
    .details =
        "Prints the current state of each key that has changed, as one JSON object per "
        "line: the members of 'kho get --json', and \"deleted\". An object's line has no value. "
        "Without --follow, the command ends when it has printed every write "
        "that was acknowledged before it began.\n\n"
        "A change may be printed more than once, but a key never goes back to an older "
        "version. The cursor is stored only after the lines before it have been written, so "
        "the command may be killed at any time. A cursor stays valid for at least a day, or "
        "as long as 'kho collection set --keep-deletes' says.",
    .examples = "kho feed citizens --cursor citizens.cursor >> changes.jsonl\n"
                "kho feed citizens --from now --follow\n"
                "kho feed citizens --part 2/8 --cursor part2.cursor --follow",
    .options = feed_options,
    .run = feed_run,
};
