/* named_keys.h: reads the keys that a command names, in its arguments or in the file of
 * --keys-from, and checks that they are the keys that the person means.
 *
 * A key is the bytes of its text. With --escaped, %XX stands for one byte, and a UUID for its 16
 * bytes. With --literal, a UUID is only its text. Without either option, a UUID is read as text,
 * but may also name its 16 bytes (key_form.h). */
#ifndef KHO_CLIENT_TOOLS_CLI_COMMON_NAMED_KEYS_H
#define KHO_CLIENT_TOOLS_CLI_COMMON_NAMED_KEYS_H

#include <stdbool.h>
#include <stddef.h>

#include <kho/kho.h>

struct args;

/* A list starts zeroed. Call named_keys_fini() even if a function has failed. */
struct named_keys {
    struct kho_item *items; /* each owns its key, and its other members start as 0 */
    size_t count;
    bool uuids; /* a key that is the text of a UUID may also name its 16 bytes */
};

/* Appends the key that `text` stands for. Returns 0, or an exit code after printing an error. */
int named_keys_add(struct named_keys *list, const struct args *args, const char *text);
/* Appends the keys of --keys-from, one per line that is not blank, and then the arguments from the
 * index `first` on. It refuses a line that seems to hold more than its key, such as quotes or a
 * second column, because an erasure would miss that key silently. Returns like named_keys_add(). */
int named_keys_read(struct named_keys *list, const struct args *args, size_t first);

/* Where a command can learn whether a key or a group has a record. */
struct key_evidence {
    /* Sets each element of `ret_found` that is known to have one. Returns 0, 1 if that cannot be
     * known, or a negative status if the command should fail. */
    int (*find)(void *arg, bool groups, const struct kho_item *keys, size_t count, bool *ret_found);
    void *arg;
    int separator;       /* that of the collection, or -1 */
    const char *absence; /* says that a key was not found, as in "has no record" */
};

/* Checks all keys for the slips after which a command would miss the person. A key without a record
 * is refused if other text seems to have been pasted with it, if its letters may be in another
 * Unicode form, if it is a number that has a record with leading zeros, or if it names a group with
 * records although --group is missing. --literal and --escaped turn the check off.
 *
 * A command needs this if it succeeds for a key without a record, as an erasure does. A hold and a
 * restore fail for any such key. Returns like named_keys_add(). */
int named_keys_check(const struct named_keys *list, const struct args *args,
                     const struct key_evidence *evidence);
void named_keys_fini(struct named_keys *list);

#endif
