/* daemon_config.h: the options of a command that systemd runs, from its command line and from
 * the file of --config, and its signals. */
#ifndef KHO_CLIENT_CLI_UTIL_DAEMON_CONFIG_H
#define KHO_CLIENT_CLI_UTIL_DAEMON_CONFIG_H

#include <internal/program/args.h>

struct daemon_config {
    struct args args; /* the file's options, overridden by those of the command line */
    char *text;       /* the file's contents, which `args` points into */
};

/* Reads the file, if --config names one, and then the defaults of config_load(). `command_line`
 * must outlive the result. Returns false after printing an error. In both cases, call
 * daemon_config_fini() afterwards. */
bool daemon_config_read(const struct args *command_line, struct daemon_config *ret_config);
void daemon_config_fini(struct daemon_config *config);

/* Lists the options that differ, as "--name from OLD to NEW, ...". It considers only the options
 * in `names` if `among` is set, and only the others if not. `names` ends with NULL. The caller
 * frees the result. */
char *daemon_config_changes(const struct args *before, const struct args *after,
                            const char *const *names, bool among);

/* Starts the log as --json and --log-level say. Returns false after printing an error. */
bool logger_start(const struct args *args);

/* Installs the signal handlers of a daemon that does not reload its options (base/signals.h). */
void daemon_signals_watch(void);
/* Returns false once SIGTERM or SIGINT has arrived. Otherwise it logs the signals that are ignored,
 * and tells systemd that the process is alive. */
bool daemon_supervise(void);

#endif
