/* error.h: how an operation describes its failure to the program that called it. */
#ifndef KHO_CLIENT_TOOLS_OPS_BASE_ERROR_H
#define KHO_CLIENT_TOOLS_OPS_BASE_ERROR_H

/* Statuses that libkho does not produce. They do not overlap with kho/error.h or -errno. */
enum ops_status {
    OPS_EUSAGE = -2001,     /* an option or an argument is invalid */
    OPS_ENONODE = -2002,    /* there is no node of that name */
    OPS_ENOLOCAL = -2003,   /* the directory holds no local cluster */
    OPS_EUNHEALTHY = -2004, /* the cluster is degraded, or a node is unhealthy */
    OPS_EOPEN = -2011,      /* a receipt is still open */
    OPS_EFOREIGN = -2021,   /* the directory holds the backups of another cluster or collection */
    OPS_EFAILED = -2005     /* a failure without a more specific code */
};
/* Like kho_strerror(), but names the `kho` commands that help if a collection is missing. */
const char *ops_strerror(int status);
/* Returns the stable name of a status, such as "OK", "ENOTFOUND" or "EACCES". */
const char *status_code_name(int status);

enum { OPS_MESSAGE_MAX = 4096 };

/* The caller provides this struct, and need not initialise it. It is valid only after a failure. */
struct ops_error {
    int status;                    /* a code of kho/error.h, an enum ops_status or -errno */
    char message[OPS_MESSAGE_MAX]; /* names the thing, the cause and any remedy */
    char details[OPS_MESSAGE_MAX]; /* further lines, each ended by a newline; often empty */
};

/* Fills in `error`, which may be NULL, and returns `status`. The arguments may point into `error`,
 * so a caller can add context to a message. */
int ops_fail(struct ops_error *error, int status, const char *format, ...)
    __attribute__((format(printf, 3, 4)));
/* Adds a line to the details after ops_fail(). It omits a line that does not fit. */
void ops_detail(struct ops_error *error, const char *format, ...)
    __attribute__((format(printf, 2, 3)));
/* These two call ops_fail() with KHO_ENOCOLLECTION and OPS_ENONODE, respectively. */
int ops_no_collection(struct ops_error *error, const char *name);
int ops_no_node(struct ops_error *error, const char *name);

#endif
