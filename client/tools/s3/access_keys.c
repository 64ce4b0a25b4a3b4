/* access_keys.c: see access_keys.h. */
#include "client/tools/s3/access_keys.h"

#include <ctype.h>
#include <errno.h>
#include <fcntl.h>
#include <sys/file.h>
#include <unistd.h>

#include <openssl/rand.h>

#include <internal/base/base.h>
#include <internal/program/lines.h>
#include <internal/program/logger.h>

#include "client/tools/ops/base/directory.h"
#include "client/tools/ops/base/escape.h"
#include "client/tools/ops/base/memory.h"
#include "client/tools/ops/base/text.h"

#define NAME_RULE "1 to 64 of A-Z, a-z, 0-9, '.', '_', '@' and '-'"
#define SPACE     " \t"

enum { RANDOM_BYTES = 20 };

static bool name_is_valid(const char *name)
{
    size_t len = 0;
    while (isalnum((uint8_t)name[len]) || (name[len] != '\0' && strchr("._@-", name[len]) != NULL))
        len++;
    return len > 0 && len <= ACCESS_KEY_NAME_MAX && name[len] == '\0';
}

/* Compares names. A struct access_key starts with its name. */
static int compare(const void *a, const void *b)
{
    return strcmp(a, b);
}

static const struct access_key *find(const struct access_keys *keys, const char *name)
{
    return keys->count > 0 ? bsearch(name, keys->keys, keys->count, sizeof *keys->keys, compare)
                           : NULL;
}

/* Sets a limit that is not set yet. Returns NULL, or what is wrong with it. */
static const char *parse_limit(const char *name, const char *value,
                               struct s3_credential *credential)
{
    if (value != NULL && strcmp(name, "only") == 0 && credential->only == S3_ANY_RIGHT) {
        credential->only = strcmp(value, "read") == 0 ? S3_READ : S3_CREATE;
        return name_list_has("read,create", value) ? NULL : "'only' must be read or create";
    }

    if (value == NULL || strcmp(name, "buckets") != 0 || credential->buckets[0] != '\0')
        return "only buckets=BUCKET,... and only=read|create may follow the secret, once each";
    size_t len = strspn(value, "abcdefghijklmnopqrstuvwxyz0123456789._-,");
    if (len == 0 || len > S3_BUCKET_LIST_MAX || value[len] != '\0' || value[len - 1] == ',' ||
        name_list_has(value, ""))
        return "'buckets' must be names with commas between them, and at most 1,000 bytes";
    memcpy(credential->buckets, value, len);
    return NULL;
}

/* Appends the key of a line, if it has one. Returns NULL, or what is wrong with the line. */
static const char *parse_line(char *line, int number, struct access_keys *keys)
{
    char *rest;
    const char *name = strtok_r(line, SPACE, &rest);
    if (name == NULL || name[0] == '#')
        return NULL;

    const char *secret = strtok_r(NULL, SPACE, &rest);
    if (secret == NULL)
        return "a line must have a name and a secret";
    if (!name_is_valid(name))
        return "the name must have " NAME_RULE;
    if (strlen(secret) < ACCESS_KEY_SECRET_MIN || strlen(secret) > S3_SECRET_MAX)
        return "the secret must have 16 to 128 characters";

    struct access_key key = {.line = number};
    for (char *value; (value = strtok_r(NULL, SPACE, &rest)) != NULL;) {
        const char *limit = strsep(&value, "=");
        const char *problem = parse_limit(limit, value, &key.credential);
        if (problem != NULL)
            return problem;
    }

    memcpy(key.name, name, strlen(name));
    memcpy(key.credential.secret, secret, strlen(secret));
    *ARRAY_PUSH(keys->keys, keys->count) = key;
    return NULL;
}

static int compare_with_lines(const void *a, const void *b)
{
    const struct access_key *x = a, *y = b;
    int order = strcmp(x->name, y->name);
    return order != 0 ? order : x->line - y->line;
}

/* Sorts the keys, and keeps the first of each name. Returns the first line that it drops, or 0. */
static int sort_keys(struct access_keys *keys)
{
    size_t kept = 0;
    int repeated = 0;
    if (keys->count > 0)
        qsort(keys->keys, keys->count, sizeof *keys->keys, compare_with_lines);

    for (size_t i = 0; i < keys->count; i++) {
        if (kept == 0 || compare(&keys->keys[kept - 1], &keys->keys[i]) != 0)
            keys->keys[kept++] = keys->keys[i];
        else if (repeated == 0 || keys->keys[i].line < repeated)
            repeated = keys->keys[i].line;
    }
    keys->count = kept;
    return repeated;
}

/* Fills in the keys of the valid lines, sorted by name, and reports an invalid line. A file
 * that is open to other users gives an error and no keys. `keys` starts empty. */
static int read_keys(FILE *file, const char *path, struct access_keys *keys,
                     struct ops_error *error)
{
    struct stat status;
    if (fstat(fileno(file), &status) == 0 && (status.st_mode & (S_IRWXO | S_IWGRP)) != 0)
        return ops_fail(error, OPS_EUSAGE,
                        "%s: the access keys are open to other users (mode %03o); run 'chmod 600 "
                        "%s', or give its Kubernetes volume the defaultMode 0440",
                        path, status.st_mode & 0777, shell_path(path).text);

    struct line_reader lines = {.in = file};
    int rc = 0;
    while (line_reader_next(&lines)) {
        const char *problem =
            lines.problem != NULL ? lines.problem : parse_line(lines.text, lines.number, keys);
        if (problem != NULL && rc == 0)
            rc = ops_fail(error, OPS_EUSAGE, "%s, line %d: %s", path, lines.number, problem);
    }
    if (ferror(file))
        rc = ops_fail(error, OPS_EUSAGE, "%s: %s", path, strerror(errno));
    line_reader_fini(&lines);

    int repeated = sort_keys(keys);
    if (repeated != 0 && rc == 0)
        rc = ops_fail(error, OPS_EUSAGE, "%s, line %d: an earlier line has the same name", path,
                      repeated);
    return rc;
}

/* Replaces the keys in use by those of the file's valid lines. A missing or unsafe file leaves no
 * keys. Without descriptors or memory to open it, the old keys stay. Returns 0 or OPS_EUSAGE. */
static int load(struct access_keys *keys, struct ops_error *error)
{
    struct access_keys fresh = {.keys = NULL};
    FILE *file = fopen(keys->path, "re");
    int rc, cause = errno;
    if (file != NULL) {
        rc = read_keys(file, keys->path, &fresh, error);
        fclose(file);
    } else {
        rc = ops_fail(error, OPS_EUSAGE, "%s: %s%s", keys->path, strerror(cause),
                      cause == ENOENT ? "; 'kho-s3 add-key FILE NAME' creates the file" : "");
    }

    /* A lack of descriptors or memory says nothing about the file, so it is read again later. */
    if (file == NULL && (cause == EMFILE || cause == ENFILE || cause == ENOMEM)) {
        keys->stamp = (struct file_stamp){0};
        return rc;
    }

    /* This happens after an error too, so that a mistake cannot defeat a revocation. */
    pthread_mutex_lock(&keys->lock);
    free(keys->keys);
    keys->keys = fresh.keys;
    keys->count = fresh.count;
    pthread_mutex_unlock(&keys->lock);
    return rc;
}

int access_keys_init(struct access_keys *keys, const char *path, struct ops_error *error)
{
    *keys = (struct access_keys){.path = path, .lock = PTHREAD_MUTEX_INITIALIZER};
    file_stamp_update(&keys->stamp, path);
    int rc = load(keys, error);
    if (rc != 0)
        access_keys_fini(keys);
    return rc;
}

void access_keys_fini(struct access_keys *keys)
{
    free(keys->keys);
    keys->keys = NULL;
}

void access_keys_reload(struct access_keys *keys, bool always)
{
    struct ops_error error;
    if (!file_stamp_update(&keys->stamp, keys->path) && !always)
        return;
    if (load(keys, &error) == 0)
        logger_event(LEVEL_INFO, "access_keys_reloaded", 0, NULL, "%zu access key%s reloaded",
                     keys->count, plural(keys->count));
    else
        logger_event(LEVEL_ERROR, "access_keys_reload_failed", error.status, NULL,
                     "%s; only %zu access key%s in use", error.message, keys->count,
                     keys->count == 1 ? " is" : "s are");
}

bool access_keys_find(const char *name, struct s3_credential *ret_credential, void *arg)
{
    struct access_keys *keys = arg;
    pthread_mutex_lock(&keys->lock);
    const struct access_key *key = find(keys, name);
    if (key != NULL)
        *ret_credential = key->credential;
    pthread_mutex_unlock(&keys->lock);
    return key != NULL;
}

/* Appends a line in one write. A failure leaves no part of it, which could be a shorter secret. */
static int append(int fd, const char *path, const struct access_key *key)
{
    static const char *const only[] = {"", [S3_READ] = " only=read", [S3_CREATE] = " only=create"};
    const struct s3_credential *credential = &key->credential;
    char last = '\n';
    off_t size = lseek(fd, 0, SEEK_END);
    if (size > 0 && pread(fd, &last, 1, size - 1) < 0)
        return -errno;

    int written = dprintf(fd, "%s%s %s%s%s%s\n", last == '\n' ? "" : "\n", key->name,
                          credential->secret, credential->buckets[0] != '\0' ? " buckets=" : "",
                          credential->buckets, only[credential->only]);
    int rc = written > 0 ? file_sync_with_name(fd, path) : -errno;
    if (rc == 0)
        return 0;

    return ftruncate(fd, size) == 0 ? rc : -errno;
}

int access_keys_add(const char *path, const char *name, const char *buckets, const char *only,
                    struct access_key *ret_key, struct ops_error *error)
{
    struct access_keys existing = {.keys = NULL};
    uint8_t random[RANDOM_BYTES];
    if (!name_is_valid(name))
        return ops_fail(error, OPS_EUSAGE, "invalid name '%s': use " NAME_RULE, name);

    *ret_key = (struct access_key){0};
    const char *problem = only != NULL ? parse_limit("only", only, &ret_key->credential) : NULL;
    if (problem == NULL && buckets != NULL)
        problem = parse_limit("buckets", buckets, &ret_key->credential);
    if (problem != NULL)
        return ops_fail(error, OPS_EUSAGE, "%s", problem);

    KHO_ASSERT(RAND_priv_bytes(random, sizeof random) == 1);
    snprintf(ret_key->name, sizeof ret_key->name, "%s", name);
    hex_encode(random, sizeof random, ret_key->credential.secret);

    int fd = open(path, O_RDWR | O_CREAT | O_APPEND | O_CLOEXEC, 0600);
    if (fd < 0)
        return ops_fail(error, -errno, "%s: %s", path, strerror(errno));
    FILE *file = abort_if_null(fdopen(fd, "r"));
    flock(fd, LOCK_EX); /* Two commands must not add the same name. */

    int rc = read_keys(file, path, &existing, error);
    if (rc == 0 && find(&existing, name) != NULL)
        rc = ops_fail(error, OPS_EUSAGE,
                      "%s has a key '%s' already; choose another name, or delete its line first",
                      path, name);
    if (rc == 0 && (rc = append(fd, path, ret_key)) != 0)
        ops_fail(error, rc, "%s: %s", path, strerror(-rc));

    fclose(file);
    access_keys_fini(&existing);
    return rc;
}
