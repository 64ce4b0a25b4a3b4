/* engine.c: runs the groups of rows in sequence in a temporary directory, which is also removed
 * after a failure. */
#include "bench/engine/engine.h"

#include <stdarg.h>
#include <stdio.h>
#include <unistd.h>

#include <internal/base/base.h>
#include <internal/program/logger.h>

#include "bench/util/interrupt.h"
#include "bench/util/message.h"

/* --- Directories ------------------------------------------------------------------------------ */

void engine_path(const struct engine *engine, const char *name, char *to)
{
    int len = snprintf(to, ENGINE_PATH_MAX, "%s/%s", engine->dir, name);
    KHO_ASSERT(len > 0 && len < ENGINE_PATH_MAX);
}

/* Checks that there is disk space for the largest measurement. Appending needs 1 GiB per round,
 * plus 3 GiB of fixed files. The stored data set needs less than 320 bytes per record. */
static int disk_space_check(const struct engine *engine)
{
    const struct engine_options *o = engine->options;
    double gib = 1024.0 * 1024 * 1024;
    double values = (double)o->rounds * (o->seconds < 1 ? o->seconds : 1) + 3;
    double record_set = (double)o->records * 320 / gib + 3;
    double need = values > record_set ? values : record_set;
    double free_gib = (double)scratch_free_bytes(engine->dir) / gib;
    if (free_gib < 0)
        return -1;
    if (free_gib >= need)
        return 0;
    return fail("%s has %.1f GiB free, but the run may need up to %.1f GiB; choose another "
                "directory with --dir, or shrink the run with --records, --rounds or --seconds",
                engine->dir, free_gib, need);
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
    int error = scratch_create(engine->options->dir, engine->dir);
    if (error != 0)
        return error;
    interrupt_catch();
    error = disk_space_check(engine);
    if (error == 0)
        rows_print_header();
    for (size_t i = 0; error == 0 && i < KHO_COUNT_OF(groups); i++)
        error = groups[i](engine);
    engine_progress(engine, "%s", "");
    scratch_remove(engine->dir);
    return interrupt_report() ? -1 : error;
}

int engine_main(const struct args *args)
{
    struct engine_options options;
    if (!engine_options_read(args, &options))
        return 2;
    if (report_check_path("--json", options.json) != 0)
        return 1;
    struct engine engine = {.options = &options, .terminal = isatty(STDERR_FILENO) == 1};
    logger_open(STDERR_FILENO, NULL);
    logger_configure(LEVEL_WARNING, LOGGER_TEXT);
    report_init(&engine.report, "engine");
    report_reserve_stdout(&engine.report, options.json);
    report_heading(&engine.report, "Measuring one shard against the raw speed of its disk and CPU");
    report_describe_start(&engine.report);
    putchar('\n');
    bool ok = engine_run(&engine) == 0;
    json_object_set_new(engine.report.root, "interrupted", json_boolean(interrupt_requested()));
    if (options.json != NULL && report_write(&engine.report, ok, options.json) != 0)
        ok = false;
    report_fini(&engine.report);
    return ok ? 0 : 1;
}
