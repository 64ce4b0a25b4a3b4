/* certs.h: loads the node's certificate directory (--certs), and reloads it. */
#ifndef KHO_NODE_DAEMON_CERTS_H
#define KHO_NODE_DAEMON_CERTS_H

#include "node/daemon/node_key.h"
#include "node/io/mailbox.h"

enum { CERTS_TEXT_MAX = CREDENTIALS_ERROR_SIZE };

struct certs {
    const char *directory; /* the path given with --certs; borrowed */
    struct node_key key;
    struct credentials *credentials; /* the credentials in use */
    uint64_t stamp;                  /* credentials_files_stamp() at the last attempt to load */
    enum { CERTS_CURRENT, CERTS_INVALID_ONCE, CERTS_REJECTED } files;
    bool expiry_logged;
};

/* Loads a node's credentials. `key` may be NULL if the caller only validates the files. Returns 0
 * or an error of credentials_load(), with the cause and the remedy in `error`. */
int certs_load(const char *directory, const struct node_key *key,
               struct credentials **ret_credentials, char error[CERTS_TEXT_MAX]);
/* Writes the name and the expiry of a certificate, for a log line or a check. */
void certs_describe(const struct credentials *credentials, char ret[CERTS_TEXT_MAX]);

/* Loads the directory for a node that starts. It returns what certs_load() does, and logs the
 * outcome. The key is copied. */
int certs_init(struct certs *certs, const char *directory, const struct node_key *key);
/* Releases the credentials. `certs` may also be zeroed, or left from a failed certs_init(). */
void certs_fini(struct certs *certs);
/* Reloads the directory if its files have changed, or if `requested` is set, and publishes the
 * outcome in the mailboxes. Call it about once per second. */
void certs_refresh(struct certs *certs, bool requested, struct mailboxes *mailboxes);

#endif
