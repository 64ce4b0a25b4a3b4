/* finding.h: one problem or warning of a snapshot, with the advice that addresses it. */
#ifndef KHO_CLIENT_OPS_HEALTH_FINDING_H
#define KHO_CLIENT_OPS_HEALTH_FINDING_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

struct snapshot;

/* A finding owns its message, and the text and command of its advice. Its other pointers are static
 * or point into its snapshot. */
struct finding {
    const char *code; /* a stable name for programs; client/doc/status-json.md lists them */
    char *message;
    const struct snapshot_node *node;    /* may be NULL */
    int cause;                           /* the error behind a problem, or 0 */
    const struct protection *protection; /* may be NULL */
    bool lapse;        /* a promise no longer holds, although the nodes may serve as before */
    bool failover;     /* services must not use this site, because another has taken over */
    bool blocks_audit; /* it is the cause of a full or filling audit log */
    /* What else a warning is about, which determines the valid member of the union. */
    enum {
        SUBJECT_NONE,
        SUBJECT_NODES,
        SUBJECT_PRINCIPAL,
        SUBJECT_GRANT,
        SUBJECT_QUOTA,
        SUBJECT_DIRECTORY
    } subject;
    union {
        const struct snapshot_principal *principal;
        const uint64_t *grant_ends_at_ms;
        const struct snapshot_collection *quota;
        const struct snapshot_directory *directory;
    };
    size_t others; /* how many more nodes or certificates have the same warning */
    struct {
        const char *code; /* selects the translation on the status page; NULL without advice */
        char *text;
        char *command;    /* may be NULL */
        uint64_t seconds; /* how long the advised step takes, or 0 if that is unknown */
    } advice;
};

/* Adds a warning, which takes ownership of `message`. If the caller sets `lapse`, it later becomes
 * a problem. The next call invalidates the result. */
struct finding *finding_warn(struct snapshot *snapshot, const char *code,
                             const struct snapshot_node *node, char *message);
/* Sets the advice, once. `text` may have "{node}" for the name of the finding's node, or "{key}"
 * for the key of its protection. */
void finding_advise(struct finding *finding, const char *code, const char *text);
/* Adds a command to the advice. */
void finding_command(struct finding *finding, const char *format, ...)
    __attribute__((format(printf, 2, 3)));
/* Advises to renew the certificate of a principal. */
void finding_advise_renewal(struct finding *finding, const char *role, const char *name);
/* Appends `options`, which start with a space, to each advised command that connects to the
 * cluster. That includes a command that the text quotes after the word "run". */
void finding_add_options(struct finding *finding, const char *options);
void finding_fini(struct finding *finding);

#endif
