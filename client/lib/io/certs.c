/* certs.c: loads a client's certificate directory (certs.h). */
#include "client/lib/io/certs.h"

#include <pthread.h>
#include <unistd.h>

#include <internal/api/certs_reuse.h>
#include <internal/base/clock.h>
#include <kho/error.h>

/* The latest successful load, which holds a reference. It is kept only if `reuse` is set. */
static struct certs latest;
static pthread_mutex_t latest_mutex = PTHREAD_MUTEX_INITIALIZER;
static bool reuse;

void kho_certs_enable_reuse(void)
{
    reuse = true;
}

/* Returns a reference to the credentials that loading `wanted` would give, or NULL. */
static struct credentials *latest_find(const struct certs *wanted, uint64_t time_s)
{
    struct credentials *found = NULL;
    pthread_mutex_lock(&latest_mutex);
    if (latest.credentials != NULL && latest.stamp == wanted->stamp &&
        strcmp(latest.directory, wanted->directory) == 0) {
        const struct principal *self = &credentials_crypto(latest.credentials)->self;
        if (self->not_before_s <= time_s && time_s <= self->not_after_s)
            found = credentials_ref(latest.credentials);
    }
    pthread_mutex_unlock(&latest_mutex);
    return found;
}

static void latest_replace(const struct certs *loaded)
{
    pthread_mutex_lock(&latest_mutex);
    struct credentials *old = latest.credentials;
    latest = *loaded;
    credentials_ref(latest.credentials);
    pthread_mutex_unlock(&latest_mutex);
    credentials_unref(old);
}

/* Sets loaded->credentials. `directory` is the path as the user has written it, for errors. */
static int credentials_get(struct certs *loaded, const char *directory, char *ret_error)
{
    /* The exact clock is needed, because a certificate may have been issued a moment ago. */
    uint64_t time_s = wall_clock_ms() / 1000;
    if (reuse && (loaded->credentials = latest_find(loaded, time_s)) != NULL)
        return 0;

    int status = credentials_load(directory, NULL, time_s, &loaded->credentials, ret_error);
    if (reuse && status == 0)
        latest_replace(loaded);
    return status;
}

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

    int status = credentials_get(&loaded, directory, ret_error);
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
