/* exit_code.h: the exit codes of kho and kho-agent. */
#ifndef KHO_CLIENT_TOOLS_PROGRAM_EXIT_CODE_H
#define KHO_CLIENT_TOOLS_PROGRAM_EXIT_CODE_H

/* `kho help options` lists these exit codes. */
enum exit_code {
    EXIT_OK = 0,
    EXIT_NO_RECORD = 1,
    EXIT_USAGE = 2,
    EXIT_UNAVAILABLE = 3,
    EXIT_IN_DOUBT = 4,
    EXIT_DAMAGE = 5,
    EXIT_OTHER = 6,     /* any other failure, such as a file error or a full disk */
    EXIT_NO_TARGET = 7, /* no such collection, node or local cluster */
    EXIT_DEGRADED = 8,  /* a part of the work needs attention, or a node has a problem */
    EXIT_CHANGED = 9,   /* the condition of a write is false */
    EXIT_DENIED = 10,   /* access was denied, or a certificate was refused */
    EXIT_OPEN = 11      /* the receipt of an erasure is still open */
};

/* Returns the exit code for a status: 0, a code of kho/error.h, an enum ops_status or -errno. */
int exit_code_for_status(int status);

#endif
