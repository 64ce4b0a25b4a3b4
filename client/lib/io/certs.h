/* certs.h: a client's certificate directory, and the credentials that were last loaded from it. */
#ifndef KHO_CLIENT_LIB_IO_CERTS_H
#define KHO_CLIENT_LIB_IO_CERTS_H

#include <limits.h>

#include <internal/security/credentials.h>

struct certs {
    char directory[PATH_MAX];        /* an absolute path, so that the program may call chdir() */
    struct credentials *credentials; /* a reference, or NULL if nothing is loaded */
    uint64_t stamp;                  /* credentials_files_stamp() when `credentials` were loaded */
};

/* Loads a certificate directory. The certificate must have `role`, unless that is KHO_ROLE_NONE. On
 * success, returns 0, and the caller must release the previous `certs->credentials`. On failure,
 * returns an error code, describes it in `ret_error`, and leaves `certs` unchanged. */
int certs_load(struct certs *certs, const char *directory, enum kho_role role,
               char ret_error[CREDENTIALS_ERROR_SIZE]);

#endif
