/* master_keys.c: the master keys of an encrypted node, outside its shards.
 *
 * Before a starting node changes anything, it reads the key id of every envelope in the data
 * directory. The cores would refuse a wrong key too, but by then the lock file and other shards may
 * have changed.
 *
 * A reload stores the node key under the new master key before the shards learn of that key. Once
 * the shards report that no file needs an old key, that is therefore true of the whole directory.
 *
 * Failure: a file that is damaged or unreadable is skipped; the code that uses it reports that. If
 * a reload fails, the old keys stay in use. */
#include "node/daemon/master_keys.h"

#include <errno.h>
#include <fcntl.h>
#include <sys/prctl.h>
#include <sys/stat.h>
#include <unistd.h>

#include <internal/program/logger.h>
#include <internal/security/key_source.h>

#include "node/base/blank_manifest.h"
#include "node/shard.h"

/* Which master keys the files of a data directory need. */
struct survey {
    const struct options *options;
    const struct keyring *keyring;
    uint32_t needed; /* bit i is set if a file needs key i */
    bool incomplete; /* a file is damaged or unreadable */
    char *error;
};

struct id_list {
    char text[KEYRING_KEYS_MAX * sizeof "01234567, "];
};

/* Lists the short ids of the keys whose bits are set in `mask`. */
static const char *ids_text(const struct keyring *keyring, uint32_t mask, struct id_list *list)
{
    size_t len = 0;
    list->text[0] = '\0';
    for (uint32_t i = 0; i < keyring->count; i++)
        if ((mask >> i & 1) != 0)
            len += (size_t)snprintf(list->text + len, sizeof list->text - len, "%s%08x",
                                    len > 0 ? ", " : "", key_id_short(&keyring->keys[i].id));
    return list->text;
}

static const char *text_or_null(const char *text)
{
    return text[0] != '\0' ? text : NULL;
}

int master_keys_load(const struct options *options, struct keyring *ret_keyring, char *error)
{
    const struct key_source source = {.file = text_or_null(options->key_file),
                                      .credential = text_or_null(options->key_credential),
                                      .command = text_or_null(options->key_command)};
    /* Disable core dumps, which would put the keys on a disk. */
    if (options_encrypted(options))
        prctl(PR_SET_DUMPABLE, 0, 0, 0, 0);
    return key_source_load(&source, ret_keyring, error);
}

/* --- The check -------------------------------------------------------------------------------- */

/* Returns 1 and the id of the master key if a shard's file has an envelope. Returns 0 for an
 * unencrypted manifest, -ENOENT for a file that needs no check, or another error. */
static int file_key_id(int dir_fd, const struct file_name *name, struct kho_id *ret_id)
{
    char text[DATADIR_NAME_MAX];
    struct stat info;
    if (name->temporary || (name->kind != FILE_MANIFEST && name->kind != FILE_AUDIT_STATE))
        return -ENOENT;

    datadir_file_name(name, text);
    int fd = openat(dir_fd, text, O_RDONLY | O_CLOEXEC | O_NOFOLLOW | O_NONBLOCK);
    if (fd < 0)
        return -errno;

    /* The extra byte avoids malloc(0), which may return NULL. */
    uint8_t *bytes = fstat(fd, &info) == 0 ? malloc((size_t)info.st_size + 1) : NULL;
    ssize_t len = bytes != NULL ? read(fd, bytes, (size_t)info.st_size) : -1;

    /* A blank manifest holds no data yet (R2), so it suits a node with or without a master key. */
    int found = len < 0                                     ? -EIO
                : blank_manifest_detect(bytes, (size_t)len) ? -ENOENT
                : name->kind == FILE_MANIFEST ? shard_manifest_key_id(bytes, (size_t)len, ret_id)
                                              : shard_audit_key_id(bytes, (size_t)len, ret_id);

    free(bytes);
    close(fd);
    return found;
}

/* Records which master key a file needs. `found` and `id` are the results of file_key_id(). Returns
 * false and sets survey->error if the supplied keys do not suit the file. */
static bool survey_add(struct survey *survey, const char *file, int found, const struct kho_id *id)
{
    const struct keyring *keyring = survey->keyring;
    const char *data = survey->options->data;
    struct id_list supplied;

    /* An unreadable file does not show that the keys are wrong. It only leaves open whether an old
     * key is still needed. */
    if (found < 0 && found != -ENOENT)
        survey->incomplete = true;
    if (found < 0 || (found == 0 && keyring->count == 0))
        return true;

    if (found == 0) {
        snprintf(survey->error, MASTER_KEYS_TEXT_MAX,
                 "%.600s/%s is not encrypted, but a master key was supplied; a secured "
                 "node needs a new data directory; move the records with a backup or a mirror",
                 data, file);
        return false;
    }

    const struct master_key *master = keyring_find(keyring, id);
    if (master != NULL)
        survey->needed |= 1u << (master - keyring->keys);
    else if (keyring->count == 0)
        snprintf(survey->error, MASTER_KEYS_TEXT_MAX,
                 "%.600s/%s is encrypted with the master key %08x, but no key was supplied; give "
                 "it with --key-file, --key-credential or --key-command",
                 data, file, key_id_short(id));
    else
        snprintf(survey->error, MASTER_KEYS_TEXT_MAX,
                 "%.600s/%s is encrypted with the master key %08x, but the key source has only "
                 "%s; add the missing key ('kho key ls FILE' shows the ids of a file's keys)",
                 data, file, key_id_short(id), ids_text(keyring, ~0u, &supplied));
    return master != NULL;
}

static bool survey_shard(struct survey *survey, const struct shard_dir *shard)
{
    for (size_t i = 0; i < shard->file_count; i++) {
        char name[DATADIR_NAME_MAX], file[sizeof shard->name + DATADIR_NAME_MAX];
        struct kho_id id;
        datadir_file_name(&shard->files[i].name, name);
        snprintf(file, sizeof file, "%s/%s", shard->name, name);
        if (!survey_add(survey, file, file_key_id(shard->fd, &shard->files[i].name, &id), &id))
            return false;
    }
    return true;
}

int master_keys_check(const struct options *options, const struct datadir *datadir,
                      const struct keyring *keyring, char *ret_text)
{
    struct survey survey = {.options = options, .keyring = keyring, .error = ret_text};
    struct id_list current, old;
    struct kho_id id;

    for (uint32_t i = 0; i < datadir->identity.shard_count; i++)
        if (!survey_shard(&survey, &datadir->shards[i]))
            return KHO_EWRONGKEY;
    if (!survey_add(&survey, NODE_KEY_NAME, node_key_master_id(datadir, &id), &id))
        return KHO_EWRONGKEY;

    /* Bit 0 of a mask is the current key, so a value above 1 means that another key is needed. */
    snprintf(ret_text, MASTER_KEYS_TEXT_MAX, "the current master key is %s, and %s%s",
             ids_text(keyring, 1, &current),
             survey.needed > 1   ? "files still need "
             : survey.incomplete ? "a file that cannot be read may need another one"
                                 : "no file needs another one",
             ids_text(keyring, survey.needed & ~1u, &old));
    return 0;
}

/* --- Reload ----------------------------------------------------------------------------------- */

/* Logs a reload, and warns if the new keys lack the key in use. The reload still goes ahead: the
 * next start will have only the new keys, so the files must be re-encrypted with them now. */
static void reload_log(const struct keyring *old, const struct keyring *wanted)
{
    uint32_t from = key_id_short(&old->keys[0].id), to = key_id_short(&wanted->keys[0].id);
    if (kho_id_equal(&old->keys[0].id, &wanted->keys[0].id))
        logger_write(LEVEL_INFO, "master keys reloaded: the current key is still %08x", to);
    else
        logger_write(LEVEL_INFO, "master keys reloaded: rotating from key %08x to %08x", from, to);
    if (keyring_find(wanted, &old->keys[0].id) == NULL)
        logger_write(LEVEL_WARNING,
                     "the key source lacks the master key %08x, which was in use; do not stop the "
                     "node until 'kho status' shows that no file needs an old key",
                     from);
}

bool master_keys_reload(const struct options *options, const struct datadir *datadir,
                        const struct node_key *node_key, struct keyring *keyring)
{
    char error[MASTER_KEYS_TEXT_MAX];
    struct keyring wanted;
    struct kho_id stored;
    int status = master_keys_load(options, &wanted, error);

    /* Encrypt the node key again if the current master key has changed. Check its file too, because
     * a failed reload may have left that under yet another key. */
    if (status == 0 &&
        (!kho_id_equal(&keyring->keys[0].id, &wanted.keys[0].id) ||
         node_key_master_id(datadir, &stored) != 1 || !kho_id_equal(&stored, &wanted.keys[0].id)))
        status = node_key_store(options->data, datadir, &wanted, node_key, error);

    if (status == 0) {
        reload_log(keyring, &wanted);
        *keyring = wanted;
    } else {
        logger_write(LEVEL_ERROR,
                     "the master keys were not reloaded, and key %08x stays in use: %s",
                     key_id_short(&keyring->keys[0].id), error);
    }
    OPENSSL_cleanse(&wanted, sizeof wanted);
    return status == 0;
}
