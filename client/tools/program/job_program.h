/* job_program.h: the main function of the programs that run a job (job.h). It parses the command
 * line, and prints the help or the version, or runs a command. If a job fails, the last lines of
 * its log give the cause, and the exit code is the one that `kho` has for that failure. */
#ifndef KHO_CLIENT_TOOLS_PROGRAM_JOB_PROGRAM_H
#define KHO_CLIENT_TOOLS_PROGRAM_JOB_PROGRAM_H

#include <internal/program/args.h>

struct job_program {
    const struct program *program;
    void (*print_overview)(void);
    /* Returns the command for a word, or NULL after printing an error. A command without `run` must
     * be the member `command` of a struct job_type. */
    const struct command *(*find_command)(const struct args *args, const char *word);
};

/* Returns the program's exit code. */
int job_program_main(const struct job_program *jobs, int argc, char **argv);

#endif
