/* engine.c: runs the groups of rows in sequence in a temporary directory, which is also removed
 * after a failure. */
#include "bench/engine/engine.h"

#include <errno.h>
#include <ftw.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/statvfs.h>
#include <unistd.h>

#include <internal/base/base.h>
#include <internal/program/logger.h>

#include "bench/util/interrupt.h"

/* --- Directories ------------------------------------------------------------------------------ */

void engine_path(const struct engine *engine, const char *name, char *to)
{
    int len = snprintf(to, ENGINE_PATH_MAX, "%s/%s", engine->dir, name);
    KHO_ASSERT(len > 0 && len < ENGINE_PATH_MAX);
}

static int remove_one(const char *path, const struct stat *st, int kind, struct FTW *position)
{
    (void)st;
    (void)kind;
    (void)position;
    return remove(path);
}

void engine_remove(const char *path)
{
    enum { OPEN_DIRS = 8 };
    if (nftw(path, remove_one, OPEN_DIRS, FTW_DEPTH | FTW_PHYS) != 0 && errno != ENOENT)
        fprintf(stderr, "kho-bench: cannot remove %s: %s\n", path, strerror(errno));
}

/* The default is /var/tmp because /tmp may be in memory, where direct I/O does not work. */
static int temp_dir_create(struct engine *engine)
{
    const char *base = engine->options->dir;
    if (base == NULL)
        base = getenv("TMPDIR");
    if (base == NULL || base[0] == '\0')
        base = "/var/tmp";
    if (strlen(base) > ENGINE_PATH_MAX / 2) {
        fprintf(stderr, "kho-bench: --dir: the path is longer than %d bytes\n",
                ENGINE_PATH_MAX / 2);
        return -1;
    }
    snprintf(engine->dir, sizeof engine->dir, "%s/kho-bench-XXXXXX", base);
    if (mkdtemp(engine->dir) == NULL) {
        fprintf(
            stderr,
            "kho-bench: cannot create a directory in %s: %s; choose another location with --dir\n",
            base, strerror(errno));
        return -1;
    }
    return 0;
}

/* Checks that there is disk space for the largest group. The append rows need 1 GiB of values and 1
 * GiB of new baseline files per round, plus the rewritten baseline file and the preallocated
 * segments. The data set needs less than 320 bytes per record. */
static int disk_space_check(const struct engine *engine)
{
    const struct engine_options *o = engine->options;
    struct statvfs fs;
    double gib = 1024.0 * 1024 * 1024;
    double values = 2 * (double)o->rounds * (o->seconds < 1 ? o->seconds : 1) + 3;
    double record_set = (double)o->records * 320 / gib + 3;
    double need = values > record_set ? values : record_set;
    if (statvfs(engine->dir, &fs) != 0) {
        fprintf(stderr, "kho-bench: cannot read the free disk space of %s: %s\n", engine->dir,
                strerror(errno));
        return -1;
    }
    double free_gib = (double)fs.f_bavail * (double)fs.f_frsize / gib;
    if (free_gib >= need)
        return 0;
    fprintf(stderr,
            "kho-bench: %s has %.1f GiB free, but the run may need up to %.1f GiB; choose another "
            "directory "
            "with --dir, or shrink the run with --records, --rounds or --seconds\n",
            engine->dir, free_gib, need);
    return -1;
}

/* --- Output ----------------------------------------------------------------------------------- */

void engine_progress(const struct engine *engine, const char *format, ...)
{
    va_list arguments;
    if (!engine->terminal)
        return;
    fputs("\r", stderr);
    va_start(arguments, format);
    vfprintf(stderr, format, arguments);
    va_end(arguments);
    fputs("\033[K", stderr);
}

void engine_row_done(struct engine *engine, const struct engine_row *row)
{
    if (!engine_row_selected(engine->options, row->name))
        return;
    engine_progress(engine, "%s", "");
    row_print(row);
    row_report(row, &engine->report);
}

/* --- The run ---------------------------------------------------------------------------------- */

static int engine_run(struct engine *engine)
{
    static int (*const groups[])(struct engine *) = {engine_append, engine_stored, engine_compact};
    int error = temp_dir_create(engine);
    if (error != 0)
        return error;
    interrupt_catch();
    error = disk_space_check(engine);
    if (error == 0)
        rows_print_header();
    for (size_t i = 0; error == 0 && i < KHO_COUNT_OF(groups); i++)
        error = groups[i](engine);
    engine_progress(engine, "%s", "");
    engine_remove(engine->dir);
    return interrupt_report() ? -1 : error;
}

int engine_main(int argc, char **argv)
{
    char error[ARGS_ERROR_MAX];
    struct engine_options options;
    if (engine_options_read(argc, argv, &options, error) != 0)
        return args_usage_error(&engine_command, error);
    if (report_check_path("--json", options.json) != 0)
        return 1;
    struct engine engine = {.options = &options, .terminal = isatty(STDERR_FILENO) == 1};
    logger_open(STDERR_FILENO, NULL);
    logger_configure(LEVEL_WARNING, LOGGER_TEXT);
    report_init(&engine.report, "engine");
    report_reserve_stdout(&engine.report, options.json);
    report_heading(&engine.report, "Measuring one shard against the raw speed of its disk and CPU");
    putchar('\n');
    bool ok = engine_run(&engine) == 0;
    if (options.json != NULL && report_write(&engine.report, ok, options.json) != 0)
        ok = false;
    report_fini(&engine.report);
    return ok ? 0 : 1;
}
