/* main.c: the `kho-s3` program. It serves S3 (gateway.h), adds an access key, or prints help. */
#include <errno.h>

#include <internal/base/base.h>
#include <internal/program/help.h>

#include "client/tools/program/exit_code.h"
#include "client/tools/program/job_program.h"
#include "client/tools/program/kho_conf.h"
#include "client/tools/s3/access_keys.h"
#include "client/tools/s3/gateway.h"

enum { SUMMARY_COLUMN = 12 };

static int add_key(const struct args *args)
{
    struct access_key key;
    struct ops_error error;
    if (!args_check_usage(args, args->command))
        return EXIT_USAGE;

    if (access_keys_add(args->words[0], args->words[1], args_text(args, "buckets"),
                        args_text(args, "only"), &key, &error) != 0) {
        args_fail(args, "%s", error.message);
        return exit_code_for_status(error.status);
    }

    if (args_flag(args, "json"))
        printf("{\"access_key_id\": \"%s\", \"secret_access_key\": \"%s\"}\n", key.name,
               key.credential.secret);
    else
        printf("export AWS_ACCESS_KEY_ID=%s\nexport AWS_SECRET_ACCESS_KEY=%s\n", key.name,
               key.credential.secret);

    /* A gateway may already have loaded the key, and the file has its secret, so it stays. */
    if (fflush(stdout) != 0 || ferror(stdout)) {
        args_fail(args,
                  "the key '%s' was added, but cannot be printed: %s; read its secret in %s, or "
                  "delete its line there",
                  key.name, strerror(errno), args->words[0]);
        return EXIT_OTHER;
    }
    return EXIT_OK;
}

static const struct option_spec add_key_options[] = {
    {"buckets", "NAME,...", "Limit the key to these buckets (default: all of the gateway)."},
    {"only", "read|create",
     "Limit the key to reading and listing, or to uploading under unused names."},
    {NULL, NULL, NULL},
};

static const struct command add_key_command = {
    .words = "add-key",
    .arguments = "FILE NAME",
    .summary = "Add an access key with a random secret to a file, and print it.",
    .details =
        "The command creates the file if necessary. Each line of it has a name, a secret and "
        "any limits, such as 'buckets=scans only=read'. "
        "To revoke a key, delete its line. A running gateway applies a change within a few "
        "seconds. It refuses a file that other users can access, or that the group can "
        "write.",
    .examples = "eval \"$(kho-s3 add-key keys scanner)\"\n"
                "kho-s3 add-key keys public --buckets scans --only create",
    .options = add_key_options,
    .run = add_key,
};

static const struct program program = {.name = "kho-s3", .globals = args_globals};
static const struct command *const commands[] = {&gateway_job.command, &add_key_command};

static void print_overview(void)
{
    puts("Usage: kho-s3 COMMAND [ARGUMENT...] [OPTION...]\n\n"
         "kho-s3 is a gateway through which S3 clients reach a cluster.\n\n"
         "Commands:");
    for (size_t i = 0; i < KHO_COUNT_OF(commands); i++)
        help_print_entry(stdout, commands[i]->words, commands[i]->summary, SUMMARY_COLUMN);
    help_print_text("\n'kho-s3 help COMMAND' explains a command, and 'kho-s3 help options' lists "
                    "the options for the cluster. The exit codes are those of kho.\n\n"
                    "The gateway logs to standard error, or with --json to standard output, one "
                    "object per line. SIGHUP reloads its configuration and its access keys.");
}

/* Returns the command of that name, or NULL after printing an error. */
static const struct command *find_command(const struct args *args, const char *word)
{
    for (size_t i = 0; i < KHO_COUNT_OF(commands); i++)
        if (strcmp(commands[i]->words, word) == 0)
            return commands[i];
    args_fail(args, "unknown command '%s'; 'kho-s3 help' lists the commands", word);
    return NULL;
}

int main(int argc, char **argv)
{
    const struct job_program jobs = {&program, print_overview, find_command};
    return job_program_main(&jobs, argc, argv);
}
