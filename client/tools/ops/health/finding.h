/* finding.h: one problem or warning of a snapshot, with the advice that addresses it. */
#ifndef KHO_CLIENT_TOOLS_OPS_HEALTH_FINDING_H
#define KHO_CLIENT_TOOLS_OPS_HEALTH_FINDING_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "client/tools/ops/health/codes/codes.h"

struct snapshot;

/* What makes the advised commands work as their reader pastes them. Each member may be NULL. */
struct finding_reader {
    char *options;    /* those that select the cluster, each after a space */
    char *certs, *ca; /* the directories of the reader's certificate and CA, as shell words */
    char *inventory;  /* the same for the playbooks' directory, if they manage the cluster */
};
void finding_reader_fini(struct finding_reader *reader);

/* The value of a placeholder in a template (codes.h). With a NULL value, the fact is missing.
 * Unless the caller gives them, "node" and the members of struct finding_reader are facts too. */
struct fact {
    const char *name, *value;
};
#define FACTS(...) ((const struct fact[]){__VA_ARGS__, {NULL, NULL}})

struct advice {
    const char *code; /* selects the translation on the status page; NULL without advice */
    char *text;
    char *command; /* may be NULL */
};

/* A finding owns its message, and the text and command of its advice. Its other pointers are static
 * or point into its snapshot. */
struct finding {
    const char *code; /* a stable name for programs */
    const struct finding_kind *kind;
    char *message;
    const struct snapshot_node *node;    /* may be NULL */
    int cause;                           /* the error behind a problem, or 0 */
    const struct protection *protection; /* may be NULL */
    bool lapse;        /* a promise no longer holds, although the nodes may serve as before */
    bool blocks_audit; /* it is the cause of a full or filling audit log */
    /* What else a warning is about, which determines the valid member of the union. */
    enum {
        SUBJECT_NONE,
        SUBJECT_NODES,
        SUBJECT_PRINCIPAL,
        SUBJECT_GRANT,
        SUBJECT_QUOTA,
        SUBJECT_DIRECTORY,
        SUBJECT_ALARM,
        SUBJECT_OVERLOAD
    } subject;
    union {
        const struct snapshot_principal *principal;
        const uint64_t *grant_ends_at_ms;
        const struct snapshot_collection *quota;
        const struct snapshot_directory *directory;
        const struct alarm_summary *alarm;
        const struct snapshot_overload *overload;
    };
    size_t others; /* how many more nodes or certificates have the same warning */
    struct advice advice;
    struct advice last_resort; /* a step that cannot be undone, for the case that `advice` fails */
    uint64_t seconds;          /* how long the last of these steps takes, or 0 if that is unknown */
};

/* Adds a problem or a warning, and lowers the verdict, as the code's severity says. A lapse stays
 * among the warnings until problems_conclude() moves it. If the code has exactly one remedy, that
 * becomes the advice. `node` and `facts` may be NULL. The next call invalidates the result. */
struct finding *finding_add(struct snapshot *snapshot, enum finding_code code,
                            const struct snapshot_node *node, const struct fact *facts);
/* Sets the advice, once, to one of the remedies in the finding's row. `facts` may be NULL. */
void finding_advise(const struct snapshot *snapshot, struct finding *finding, enum remedy_code code,
                    const struct fact *facts);
/* The same for the last resort. */
void finding_set_last_resort(const struct snapshot *snapshot, struct finding *finding,
                             enum remedy_code code, const struct fact *facts);
void finding_fini(struct finding *finding);

#endif
