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
#include <microhttpd.h>
#include <xxhash.h>
#include <zlib.h>

#include "client/agent/common/kho_conf.h"
#include "client/cli/commands/commands.h"
#include "client/cli/commands/map.h"
#include "client/ops/health/collect.h"
#include "client/cli/util/print.h"
#include "client/ops/base/atomic_file.h"

enum { BUNDLE_FORMAT = 1 };

/* Returns the version of the libcurl that libkho would load for etcd, or NULL if there is none. */
static const char *libcurl_version(void)
{
    void *library = dlopen("libcurl.so.4", RTLD_NOW | RTLD_LOCAL);
    char *(*version)(void) =
        library != NULL ? (char *(*)(void))dlsym(library, "curl_version") : NULL;
    return version != NULL ? version() : NULL;
}

static json_t *libraries_json(void)
{
    char libc[64] = "";
    unsigned xxhash = XXH_versionNumber();
    confstr(_CS_GNU_LIBC_VERSION, libc, sizeof libc);
    return json_pack("{s:s, s:s, s:s?, s:s, s:s, s:o, s:s, s:s}", "libc", libc, "libuv",
                     uv_version_string(), "libcurl", libcurl_version(), "jansson",
                     jansson_version_str(), "lz4", LZ4_versionString(), "xxhash",
                     json_sprintf("%u.%u.%u", xxhash / 10000, xxhash / 100 % 100, xxhash % 100),
                     "zlib", zlibVersion(), "libmicrohttpd", MHD_get_version());
}

static json_t *versions_json(const json_t *snapshot)
{
    struct utsname system;
    json_t *nodes = exit_if_null(json_object()), *node;
    size_t i;
    json_array_foreach (json_object_get(snapshot, "nodes"), i, node)
        json_object_set(nodes, json_string_value(json_object_get(node, "name")),
                        json_object_get(node, "version"));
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
        exit_if_null(asprintf(&text, "%.*sREMOVED%s", kept, urls, at) >= 0 ? text : NULL));
    free(text);
    return json;
}

/* Returns the value and the source of each global option that is set. */
static json_t *configuration_json(const struct args *args)
{
    json_t *options = exit_if_null(json_object());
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

/* Returns the client's map, or NULL if it has none. */
static json_t *current_map_json(struct kho *client)
{
    const void *bytes;
    size_t len;
    struct kho_map map;
    bool known = kho_map_export(client, &bytes, &len) == 0 && kho_map_decode(bytes, len, &map) == 0;
    return known ? map_json(&map) : NULL;
}

/* Returns the bundle, or NULL after printing an error in the options. */
static json_t *collect(const struct args *args)
{
    uint32_t deadline_ms = CONNECT_DEADLINE_MS;
    const char *dir;
    int status = 0;
    char *seeds =
        args_duration(args, "deadline", &deadline_ms) ? cluster_addresses(args, &dir) : NULL;
    if (seeds == NULL)
        return NULL;
    struct connection *connection = connection_open_at(args, seeds, dir, deadline_ms, &status);
    json_t *snapshot = NULL, *map = NULL, *bundle = NULL;
    if (connection != NULL) {
        /* Unlike `kho status`, this waits for slow nodes: their statistics matter most. */
        const struct snapshot_options options = {.args = args, .probe = false};
        struct snapshot_state state = {.down = NULL};
        snapshot = snapshot_take(connection, &options, &state);
        map = current_map_json(connection->client);
        snapshot_state_fini(&state);
        connection_close(connection);
    } else if (status != -EPERM) {
        snapshot = snapshot_no_response(seeds, status);
    }
    if (snapshot != NULL)
        bundle = exit_if_null(json_pack("{s:i, s:o, s:s, s:o, s:o, s:o?}", "format", BUNDLE_FORMAT,
                                        "versions", versions_json(snapshot), "seeds", seeds,
                                        "configuration", configuration_json(args), "status",
                                        snapshot, "map", map));
    free(seeds);
    return bundle;
}

static int write_bundle(const json_t *bundle, FILE *out)
{
    return json_dumpf(bundle, out, JSON_INDENT(1)) == 0 && fputc('\n', out) != EOF ? 0 : -errno;
}

/* Writes the file with mode 0600, even if it replaces one that others could read. */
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

static void report_saved(const struct args *args, const json_t *bundle, const char *name)
{
    json_t *health = json_object_get(json_object_get(bundle, "status"), "health");
    if (json_is_null(json_object_get(bundle, "map")))
        report_message("no node responded, so the bundle has the error but no map");
    if (args_flag(args, "json"))
        print_json_result(
            json_pack("{s:o, s:O}", "file", text_json(name, strlen(name)), "health", health),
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
    struct stat link;
    if (!to_stdout && lstat(name, &link) == 0 && S_ISLNK(link.st_mode)) {
        report_error(
            -ELOOP,
            "cannot write the bundle to %s, because it is a symbolic link; name another file",
            name);
        return EXIT_OTHER;
    }
    json_t *bundle = collect(args);
    if (bundle == NULL)
        return EXIT_USAGE;
    int rc = to_stdout ? write_bundle(bundle, stdout) : save_bundle(bundle, name);
    if (rc != 0)
        report_error(rc, "cannot write the bundle to %s: %s; name another file", name,
                     kho_strerror(rc));
    else if (!to_stdout)
        report_saved(args, bundle, name);
    json_decref(bundle);
    return rc == 0 ? EXIT_OK : EXIT_OTHER;
}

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
    .words_min = 0,
    .words_max = 1,
    .run = bundle_run,
};
