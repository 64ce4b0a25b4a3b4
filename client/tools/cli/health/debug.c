/* debug.c: `kho debug bundle` collects what a bug report needs into one JSON file.
 *
 * It reads no record of a user's collection, and lists only the names of password and key files. A
 * password in an etcd URL is removed. If the cluster does not respond, the bundle records that, and
 * the command succeeds. */
#include <dlfcn.h>
#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/utsname.h>
#include <time.h>
#include <unistd.h>

#include <lz4.h>
#include <xxhash.h>
#include <zlib.h>

#include "client/tools/cli/cluster/map.h"
#include "client/tools/cli/common/commands.h"
#include "client/tools/cli/common/input.h"
#include "client/tools/cli/output/print.h"
#include "client/tools/ops/base/atomic_file.h"
#include "client/tools/ops/health/snapshot_take.h"
#include "client/tools/program/kho_conf.h"
#include "client/tools/program/status_json.h"
#include "client/tools/program/target_args.h"

enum { BUNDLE_FORMAT = 1 };

/* Returns the version of a library to which kho is not linked, or NULL if it is not installed.
 * `function` names the library's call that returns its version. The library stays loaded. */
static const char *unlinked_version(const char *soname, const char *function)
{
    void *library = dlopen(soname, RTLD_NOW | RTLD_LOCAL);
    const char *(*version)(void) =
        library != NULL ? (const char *(*)(void))dlsym(library, function) : NULL;
    return version != NULL ? version() : NULL;
}

static json_t *libraries_json(void)
{
    char libc[64] = "";
    unsigned xxhash = XXH_versionNumber();
    confstr(_CS_GNU_LIBC_VERSION, libc, sizeof libc);

    /* libkho loads libcurl only for etcd, and only the daemons use libmicrohttpd. Linking either
     * would slow down the start of every command. */
    const char *libcurl = unlinked_version("libcurl.so.4", "curl_version");
    const char *libmicrohttpd = unlinked_version("libmicrohttpd.so.12", "MHD_get_version");

    return json_pack("{s:s, s:s, s:s?, s:s, s:s, s:o, s:s, s:s?}", "libc", libc, "libuv",
                     uv_version_string(), "libcurl", libcurl, "jansson", jansson_version_str(),
                     "lz4", LZ4_versionString(), "xxhash",
                     json_sprintf("%u.%u.%u", xxhash / 10000, xxhash / 100 % 100, xxhash % 100),
                     "zlib", zlibVersion(), "libmicrohttpd", libmicrohttpd);
}

static json_t *versions_json(const struct snapshot *snapshot)
{
    struct utsname system;
    json_t *nodes = abort_if_null(json_object());
    LIST_EACH (node, snapshot->nodes)
        json_object_set_new(nodes, node->name,
                            node->has_metrics ? message_json(node->metrics.version) : json_null());
    json_t *kernel = uname(&system) != 0
                         ? NULL
                         : json_sprintf("%s %s %s %s", system.sysname, system.release,
                                        system.version, system.machine);
    return json_pack("{s:s, s:o, s:o?, s:o}", "kho", kho_version_string(), "libraries",
                     libraries_json(), "kernel", kernel, "nodes", nodes);
}

/* Returns a list of URLs without their users and passwords. A password may contain the characters
 * that separate URLs, so everything from the first scheme to the last '@' is removed. */
static json_t *urls_json(const char *urls)
{
    const char *at = strrchr(urls, '@'), *scheme = strstr(urls, "://");
    char *text;
    if (at == NULL)
        return message_json(urls);
    int kept = scheme != NULL && scheme < strchr(urls, '@') ? (int)(scheme + 3 - urls) : 0;
    json_t *json = message_json(
        abort_if_null(asprintf(&text, "%.*sREMOVED%s", kept, urls, at) >= 0 ? text : NULL));
    free(text);
    return json;
}

/* Returns the value and the source of each global option that takes a value and is set. */
static json_t *configuration_json(const struct args *args)
{
    json_t *options = abort_if_null(json_object());
    for (const struct option_spec *spec = args_globals; spec->name != NULL; spec++) {
        const char *text = args_text(args, spec->name);
        if (text == NULL || spec->value == NULL)
            continue;
        json_t *value = strcmp(spec->name, "etcd") == 0 ? urls_json(text) : message_json(text);
        json_object_set_new(options, spec->name,
                            json_pack("{s:o, s:o}", "value", value, "source",
                                      message_json(args_source(args, spec->name))));
    }
    return options;
}

/* Returns the bundle, and stores its snapshot for the caller to destroy. */
static json_t *collect(const struct args *args, const struct target *target,
                       struct snapshot **ret_snapshot)
{
    /* Unlike `kho status`, this waits for slow nodes: their statistics matter most. */
    const struct snapshot_options options = {.probe = false};
    struct connection *connection = NULL;
    struct kho_map map;
    *ret_snapshot = collect_snapshot(target, &connection, &options, NULL, NULL);
    bool has_map = connection != NULL && topology_map(connection->client, &map);
    json_t *bundle = json_pack("{s:i, s:o, s:s, s:o, s:o, s:o?}", "format", BUNDLE_FORMAT,
                               "versions", versions_json(*ret_snapshot), "seeds", target->seeds,
                               "configuration", configuration_json(args), "status",
                               status_json(*ret_snapshot), "map", has_map ? map_json(&map) : NULL);
    connection_close(connection);
    return abort_if_null(bundle);
}

static int write_bundle(const json_t *bundle, FILE *out)
{
    return json_dumpf(bundle, out, JSON_INDENT(1)) == 0 && fputc('\n', out) != EOF ? 0 : -errno;
}

/* Writes the bundle. A regular file gets the mode 0600, even if it replaces one that others could
 * read. */
static int save_bundle(const json_t *bundle, const char *name)
{
    struct atomic_file file;
    struct stat info;
    int rc = atomic_file_open(&file, name);
    if (rc != 0)
        return rc;
    int fd = fileno(file.out);
    if (fstat(fd, &info) != 0 || (S_ISREG(info.st_mode) && fchmod(fd, 0600) != 0))
        rc = -errno;
    return atomic_file_close(&file, rc != 0 ? rc : write_bundle(bundle, file.out));
}

static void report_saved(const struct args *args, const struct snapshot *snapshot, const char *name)
{
    if (!snapshot->has_map)
        report_message("no node responded, so the bundle has the error but no map");
    if (args_flag(args, "json"))
        print_json_result(json_pack("{s:o, s:s}", "file", text_json(name, strlen(name)), "health",
                                    verdict_names[snapshot->verdict]),
                          false);
    else
        printf("bundle saved to %s\n"
               "It has no keys, values or passwords, but it does have names and addresses.\n",
               name);
}

static int bundle_run(const struct args *args)
{
    char dated[64];
    struct tm utc;
    time_t now = time(NULL);
    strftime(dated, sizeof dated, "kho-debug-%Y%m%d-%H%M%S.json", gmtime_r(&now, &utc));
    const char *name = args->word_count > 0 ? args->words[0] : dated;
    bool to_stdout = strcmp(name, "-") == 0;

    /* save_bundle() would follow a link, and overwrite whatever file it points to. */
    struct stat link;
    if (!to_stdout && lstat(name, &link) == 0 && S_ISLNK(link.st_mode)) {
        report_error(
            -ELOOP,
            "cannot write the bundle to %s, because it is a symbolic link; name another file",
            name);
        return EXIT_OTHER;
    }
    if (!to_stdout && args->word_count > 0 && !confirm_overwrite(args, name))
        return EXIT_USAGE;

    struct ops_error error;
    struct target target;
    struct snapshot *snapshot;
    if (target_from_args(args, &target, &error) != 0) {
        report_failure(&error);
        return EXIT_USAGE;
    }

    json_t *bundle = collect(args, &target, &snapshot);
    int rc = to_stdout ? write_bundle(bundle, stdout) : save_bundle(bundle, name);
    if (rc != 0)
        report_error(rc, "cannot write the bundle to %s: %s; name another file", name,
                     kho_strerror(rc));
    else if (!to_stdout)
        report_saved(args, snapshot, name);

    snapshot_destroy(snapshot);
    target_fini(&target);
    json_decref(bundle);
    return rc == 0 ? EXIT_OK : EXIT_OTHER;
}

static const struct option_spec bundle_options[] = {
    {"yes", NULL, "Overwrite an existing FILE without asking."}, {NULL, NULL, NULL}};

const struct command command_debug_bundle = {
    .words = "debug bundle",
    .arguments = "[FILE|-]",
    .summary = "Collect status, map and versions for a bug report.",
    .details = "The bundle is one JSON file that only you can read (default: "
               "kho-debug-DATE-TIME.json). It has the cluster's status and map, the global options "
               "with their sources, and the versions of kho, its libraries, the kernel and the "
               "nodes. If no node responds, it has the error in place of status and map.\n\n"
               "The bundle has no keys, values or passwords. It does have addresses, paths, and "
               "the names of nodes, zones and collections. The command writes nothing to the "
               "cluster, and waits for a slow node until --deadline.",
    .examples = "kho debug bundle\n"
                "kho debug bundle report.json --deadline 2s",
    .options = bundle_options,
    .run = bundle_run,
    .needs_all_nodes = true,
};
