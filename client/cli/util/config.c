/* config.c: reads kho.conf with inih, and decides which source supplies each global option.
 *
 * The files have the syntax of the node's file, with the section [kho]. A later line or file
 * overrides an earlier one. A file that does not exist is skipped, unless KHO_CONFIG names it. Any
 * other failure is an error, because a command that ignored a file could use the wrong cluster. */
#include "client/cli/util/config.h"

#include <errno.h>
#include <ini.h>
#include <stdarg.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include <internal/base/address.h>

#include "client/cli/util/command.h"
#include "client/cli/util/help.h"
#include "client/cli/util/print.h"

#define SYSTEM_FILE "/etc/kho/kho.conf"
#ifndef KHO_INSTALLED_CONF
#define KHO_INSTALLED_CONF SYSTEM_FILE
#endif

/* The one setting that is not a global option. It names a node's file, whose address is the seed.
 */
static const struct option_spec node_config = {"node-config", "FILE", NULL};

struct setting {
    const struct option_spec *spec;
    char *text;
    char *source;  /* "FILE, line N: NAME" */
    char *path;    /* FILE */
    unsigned file; /* the file's position in the order of reading, from 1 */
};

struct config {
    struct setting settings[ARGS_DEFAULTS_MAX];
    size_t count;
    unsigned files;
    char *listen; /* the setting of that name in the node's file, or NULL */
};

struct reader {
    struct config *config;
    const char *path;
    FILE *file;
    int line;
    char *error; /* the cause of the first error, or NULL */
    int error_line;
};

__attribute__((format(printf, 1, 2))) static char *text_format(const char *format, ...)
{
    char *text;
    va_list list;
    va_start(list, format);
    int len = vasprintf(&text, format, list);
    va_end(list);
    return exit_if_null(len >= 0 ? text : NULL);
}

/* Returns an environment variable, or NULL if it is unset or empty. */
static const char *variable(const char *name)
{
    const char *value = getenv(name);
    return value != NULL && *value != '\0' ? value : NULL;
}

/* Takes ownership of `cause`, which ends the parsing. Returns inih's code for an error. */
static int refuse(struct reader *reader, char *cause)
{
    reader->error = cause;
    reader->error_line = reader->line;
    return 0;
}

/* Reads a line and strips its indentation, which inih would treat as a continuation of the previous
 * value. inih would also split a long line in two, so only a comment may be longer than `size`. */
static char *read_line(char *to, int size, void *arg)
{
    struct reader *reader = arg;
    char *line = NULL;
    size_t capacity = 0;
    bool good = reader->error == NULL && getline(&line, &capacity, reader->file) >= 0;
    if (good) {
        const char *start = line + strspn(line, " \t");
        int len = *start == '#' || *start == ';' ? 0 : (int)strcspn(start, "\r\n");
        reader->line++;
        good = snprintf(to, (size_t)size, "%.*s\n", len, start) < size - 1;
        if (!good)
            refuse(reader, text_format("the line has more than %d characters; shorten it, for "
                                       "example by listing fewer nodes",
                                       size - 3));
    }
    free(line);
    return good ? to : NULL;
}

/* Passes each setting of a file to `handler`. Returns false after printing an error. */
static bool read_file(struct config *config, const char *path, bool required, ini_handler handler)
{
    /* A service's user often cannot enter the home directory that it inherits. */
    if (!required && access(path, F_OK) != 0)
        return true;
    struct reader reader = {.config = config, .path = path, .file = fopen(path, "re")};
    config->files++;
    int line = reader.file != NULL ? ini_parse_stream(read_line, &reader, handler, &reader) : 0;
    bool unreadable = reader.file == NULL || ferror(reader.file);
    bool good = !unreadable && line == 0 && reader.error == NULL;
    if (unreadable)
        report_message("cannot read the configuration file %s: %s; %s", path, strerror(errno),
                       required ? "correct KHO_CONFIG, or unset it"
                                : "make it readable, or name another file in KHO_CONFIG");
    else if (line != 0 && line != reader.error_line)
        report_message("%s, line %d: invalid syntax; write \"name = value\"", path, line);
    else if (!good)
        report_message("%s, line %d: %s", path, reader.error_line, reader.error);
    if (reader.file != NULL)
        fclose(reader.file);
    free(reader.error);
    return good;
}

static struct setting *find_setting(struct config *config, const char *name)
{
    for (size_t i = 0; i < config->count; i++)
        if (strcmp(config->settings[i].spec->name, name) == 0)
            return &config->settings[i];
    return NULL;
}

/* Returns the option that a file may set under that name, or NULL after refusing the name. */
static const struct option_spec *find_spec(struct reader *reader, const char *name)
{
    struct suggestion suggestion = {.typed = name + strspn(name, "-")};
    if (strcmp(name, node_config.name) == 0)
        return &node_config;
    suggestion_consider(&suggestion, node_config.name, node_config.name);
    for (const struct option_spec *spec = args_globals; spec->name != NULL; spec++) {
        bool matches = strcmp(spec->name, name) == 0;
        if (matches && spec->value != NULL)
            return spec;
        if (matches) {
            refuse(reader, text_format("'%s' would change the output that scripts read; remove "
                                       "the line, and give --%s on the command line",
                                       name, name));
            return NULL;
        }
        suggestion_consider(&suggestion, spec->name, spec->name);
    }
    if (suggestion.best != NULL)
        refuse(reader,
               text_format("unknown option '%s'; did you mean '%s'?", name, suggestion.best));
    else
        refuse(reader,
               text_format("unknown option '%s'; 'kho help' lists the global options", name));
    return NULL;
}

static int setting_cb(void *arg, const char *section, const char *name, const char *value)
{
    struct reader *reader = arg;
    struct config *config = reader->config;
    if (*section != '\0' && strcmp(section, "kho") != 0)
        return refuse(reader,
                      text_format("unknown section [%s]; put the options in [kho]", section));
    const struct option_spec *spec = find_spec(reader, name);
    if (spec == NULL)
        return 0;
    if (*value == '\0')
        return refuse(reader, text_format("'%s' is empty; give a value or remove the line", name));
    struct setting *setting = find_setting(config, name);
    if (setting == NULL) {
        KHO_ASSERT(config->count < ARGS_DEFAULTS_MAX);
        setting = &config->settings[config->count++];
    }
    /* A relative path starts at the file's directory, so it means the same for every command. */
    bool is_path = strcmp(spec->value, "FILE") == 0 || strcmp(spec->value, "DIR") == 0;
    const char *slash = is_path && *value != '/' ? strrchr(reader->path, '/') : NULL;
    int prefix = slash != NULL ? (int)(slash + 1 - reader->path) : 0;
    free(setting->text);
    free(setting->source);
    free(setting->path);
    *setting = (struct setting){
        .spec = spec,
        .text = text_format("%.*s%s", prefix, reader->path, value),
        .source = text_format("%s, line %d: %s", reader->path, reader->line, name),
        .path = text_format("%s", reader->path),
        .file = config->files,
    };
    return 1;
}

static bool read_files(struct config *config)
{
    const char *only = variable("KHO_CONFIG");
    if (only != NULL)
        return read_file(config, only, true, setting_cb);
    if (!read_file(config, SYSTEM_FILE, false, setting_cb))
        return false;
    /* An installation with a prefix other than /usr has its own directory for configuration. */
    if (strcmp(KHO_INSTALLED_CONF, SYSTEM_FILE) != 0 &&
        !read_file(config, KHO_INSTALLED_CONF, false, setting_cb))
        return false;
    /* The XDG Base Directory Specification says to ignore a relative path. */
    const char *base = variable("XDG_CONFIG_HOME"), *home = variable("HOME");
    char *path = base != NULL && *base == '/' ? text_format("%s/kho/kho.conf", base)
                 : home != NULL               ? text_format("%s/.config/kho/kho.conf", home)
                                              : NULL;
    bool good = path == NULL || read_file(config, path, false, setting_cb);
    free(path);
    return good;
}

/* Keeps the node's address. The other settings of its file are ignored. */
static int listen_cb(void *arg, const char *section, const char *name, const char *value)
{
    struct reader *reader = arg;
    struct address address;
    struct address_text text;
    (void)section;
    if (strcmp(name, "listen") != 0)
        return 1;
    const char *problem = address_parse(value, strlen(value), &address);
    if (problem != NULL)
        return refuse(reader, text_format("listen: cannot connect to '%s': %s", value, problem));
    const char *host = address_scope(address.host) != ADDRESS_WILDCARD ? address.host
                       : strchr(address.host, ':') != NULL             ? "::1"
                                                                       : "127.0.0.1";
    free(reader->config->listen);
    reader->config->listen = text_format("%s", address_format(host, address.port, &text));
    return 1;
}

/* Makes the node on this machine the seed, if there is one. Returns false after printing an error.
 */
static bool add_own_node(struct args *args, struct config *config, const struct setting *setting)
{
    struct address_text standard;
    if (access(setting->text, F_OK) != 0)
        return true;
    if (!read_file(config, setting->text, false, listen_cb))
        return false;
    address_format("127.0.0.1", KHO_PORT_DEFAULT, &standard);
    args_add_default(args, "cluster", config->listen != NULL ? config->listen : standard.text,
                     setting->source);
    return true;
}

static int data_cb(void *arg, const char *section, const char *name, const char *value)
{
    (void)section;
    if (strcmp(name, "data") == 0 && access(value, F_OK) != 0 && errno == ENOENT)
        *(bool *)arg = false;
    return 1;
}

/* Returns true if the file belongs to a real node. Installing kho creates the file on every
 * machine, but not the data directory that it names. */
static bool node_exists(const char *node_file)
{
    bool exists = true;
    return ini_parse(node_file, data_cb, &exists) >= 0 ? exists : errno != ENOENT;
}

/* Returns the setting that chooses the cluster, or NULL. The last file that has one decides. */
static const struct setting *find_cluster_choice(struct config *config)
{
    static const char *const names[] = {"dir", "cluster", "node-config"}; /* by rank in one file */
    const struct setting *best = NULL;
    for (size_t i = 0; i < KHO_COUNT_OF(names); i++) {
        const struct setting *setting = find_setting(config, names[i]);
        if (setting != NULL && (best == NULL || setting->file > best->file))
            best = setting;
    }
    return best;
}

/* Adds "cluster" or "dir" unless the command line has chosen the cluster. Returns false after
 * printing an error. */
static bool choose_cluster(struct args *args, struct config *config, bool is_local_command)
{
    const struct setting *choice = find_cluster_choice(config);
    const char *seeds = variable("KHO_CLUSTER");
    if (args_flag(args, "cluster") || args_flag(args, "dir"))
        return true;
    if (seeds != NULL && !is_local_command) {
        args_add_default(args, "cluster", seeds, "KHO_CLUSTER");
        return true;
    }
    /* The directory counts even if its cluster is damaged or half created. The command must then
     * fail, and not continue on the cluster that the files name. */
    if (choice == NULL || access(LOCAL_DIR, F_OK) == 0)
        return true;
    if (is_local_command && strcmp(choice->spec->name, "dir") != 0)
        return true;
    if (choice->spec == &node_config)
        return add_own_node(args, config, choice);
    args_add_default(args, choice->spec->name, choice->text, choice->source);
    return true;
}

static bool apply(struct args *args, struct config *config)
{
    bool is_local_command = strncmp(args->command->words, "local ", 6) == 0;
    if (!choose_cluster(args, config, is_local_command))
        return false;
    /* A local cluster has its own etcd and CA, and must not get the settings of another. */
    bool is_local = is_local_command || (!args_flag(args, "cluster") &&
                                         (args_flag(args, "dir") || access(LOCAL_DIR, F_OK) == 0));
    if (!is_local && variable("KHO_ETCD") != NULL)
        args_add_default(args, "etcd", variable("KHO_ETCD"), "KHO_ETCD");
    if (variable("KHO_CERTS") != NULL)
        args_add_default(args, "certs", variable("KHO_CERTS"), "KHO_CERTS");
    for (size_t i = 0; i < config->count; i++) {
        const struct setting *setting = &config->settings[i];
        const char *name = setting->spec->name;
        bool chooses_cluster = setting->spec == &node_config || strcmp(name, "cluster") == 0 ||
                               strcmp(name, "dir") == 0;
        bool of_cluster = strncmp(name, "etcd", 4) == 0 || strcmp(name, "certs") == 0;
        if (!chooses_cluster && !(is_local && of_cluster))
            args_add_default(args, name, setting->text, setting->source);
    }
    const struct setting *choice = find_cluster_choice(config);
    if (choice != NULL && strcmp(choice->spec->name, "dir") != 0 &&
        (choice->spec != &node_config || node_exists(choice->text)))
        args->cluster_file = text_format("%s", choice->path);
    return true;
}

bool config_load(struct args *args)
{
    struct config config = {.count = 0};
    bool good = read_files(&config) && apply(args, &config);
    for (size_t i = 0; i < config.count; i++) {
        free(config.settings[i].text);
        free(config.settings[i].source);
        free(config.settings[i].path);
    }
    free(config.listen);
    return good;
}
