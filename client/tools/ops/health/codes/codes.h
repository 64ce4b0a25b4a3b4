/* codes.h: the table of health codes (findings.def), and their remedies (remedies.def).
 *
 * `kho status`, the metrics, the status page and node/doc/health-codes.md all derive from it. To
 * add a code, add its row, call finding_add() where it is detected, and update the guide as
 * tests/system/monitor/codes_test.py describes. A code that was released never changes.
 *
 * Texts are templates. "{name}" stands for a fact (finding.h). "{one|other}" stands for its first
 * form if the fact "count" is 1, and for the second otherwise. The page fills in the summaries and
 * the translations from the members of a finding's JSON. */
#ifndef KHO_CLIENT_TOOLS_OPS_HEALTH_CODES_CODES_H
#define KHO_CLIENT_TOOLS_OPS_HEALTH_CODES_CODES_H

#include <stdbool.h>

enum finding_code {
#define FINDING(name, ...) FINDING_##name,
#include "client/tools/ops/health/codes/findings.def"
#undef FINDING
    FINDING_CODES
};

enum remedy_code {
    REMEDY_NONE,
#define REMEDY(name, ...) REMEDY_##name,
#include "client/tools/ops/health/codes/remedies.def"
#undef REMEDY
    REMEDY_CODES
};

enum severity {
    SEVERITY_OUTAGE,    /* the cluster is unavailable */
    SEVERITY_PROBLEM,   /* the cluster is at best degraded */
    SEVERITY_CONDITION, /* a problem that a node reports; the message follows its label */
    SEVERITY_FAILOVER,  /* a lapse because of which services must use another site */
    SEVERITY_LAPSE,     /* a problem with a promise, although the nodes may serve as before */
    SEVERITY_RISING,    /* a warning, until the code that detects it makes it a lapse */
    SEVERITY_WARNING,   /* it does not change the verdict */
    SEVERITY_PROGRESS   /* it is not listed, but may be the next step */
};

struct translated {
    const char *en, *vi;
};

struct finding_kind {
    const char *code;
    enum severity severity;
    const char *meaning;           /* for the guide, in Markdown */
    const char *messages[2];       /* the first applies, unless one of its facts is missing */
    struct translated summary;     /* a short sentence for the page */
    struct translated label;       /* the state of the node, if the finding is one */
    enum remedy_code remedies[20]; /* those that may apply; REMEDY_NONE ends them */
};

struct remedy {
    const char *code;
    struct translated text;
    /* The rest may be NULL. A command that connects to the cluster ends with "{options}". */
    const char *command;
    const char *playbook;      /* replaces the command if the playbooks manage the cluster */
    const char *playbook_note; /* follows the text in that case */
    bool uses_systemd;         /* the command is left out for a local cluster, which has no units */
};

extern const struct finding_kind finding_kinds[FINDING_CODES];
extern const struct remedy finding_remedies[REMEDY_CODES];

#endif
