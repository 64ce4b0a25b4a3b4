/* certs.c: loads a client's certificate directory (certs.h). */
#include "client/lib/io/certs.h"

#include <unistd.h>

#include <internal/base/clock.h>
#include <kho/error.h>

int certs_load(struct certs *certs, const char *directory, enum kho_role role,
               char ret_error[CREDENTIALS_ERROR_SIZE])
{
    /* The stamp is taken before the files are read, so that a change in between is noticed
     * later. */
    struct certs loaded = {.stamp = credentials_files_stamp(directory)};
    /* Symbolic links are not resolved, because replacing one is a way to install new files. */
    bool relative = directory[0] != '/';
    if (relative && getcwd(loaded.directory, sizeof loaded.directory) == NULL)
        return pem_error(ret_error, KHO_ECERTFILES, directory,
                         "the working directory is unknown; give an absolute path");
    size_t len = strlen(loaded.directory), room = sizeof loaded.directory - len;
    if ((size_t)snprintf(loaded.directory + len, room, "%s%s", relative ? "/" : "", directory) >=
        room)
        return pem_error(ret_error, KHO_ECERTFILES, directory,
                         "the path is too long; move the directory");

    /* The exact clock is needed, because a certificate may have been issued a moment ago. */
    int status =
        credentials_load(directory, NULL, wall_clock_ms() / 1000, &loaded.credentials, ret_error);
    if (status != 0)
        return status;

    const struct principal *self = &credentials_crypto(loaded.credentials)->self;
    if (self->role == KHO_ROLE_NODE)
        status = pem_error(
            ret_error, KHO_ECERTNAME, directory,
            "this is the certificate of node '%s', which a client cannot use; name that of a "
            "service, an admin, a monitor or an auditor",
            self->name);
    else if (role != KHO_ROLE_NONE && self->role != role)
        status = pem_error(ret_error, KHO_ECERTNAME, directory,
                           "the role has changed from %s to %s; install a certificate with the old "
                           "role, or restart the program",
                           kho_role_name(role), kho_role_name(self->role));
    if (status != 0) {
        credentials_unref(loaded.credentials);
        return status;
    }

    *certs = loaded;
    return 0;
}
