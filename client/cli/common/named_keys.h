/* named_keys.h: reads the keys that a command names, in its arguments or in the file of
 * --keys-from.
 *
 * A key is the bytes of its text. With --escaped, %XX stands for one byte, and a UUID for its 16
 * bytes. With --literal, a UUID is only its text. Without either option, a UUID is read as text,
 * but may also name its 16 bytes (key_form.h). */
#ifndef KHO_CLIENT_CLI_COMMON_NAMED_KEYS_H
#define KHO_CLIENT_CLI_COMMON_NAMED_KEYS_H

#include <stdbool.h>
#include <stddef.h>

#include <kho/kho.h>

struct args;
struct connection;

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
/* Refuses an argument from the index `first` on that seems to be a whole row, such as "001,An",
 * unless --literal or --escaped is given. A single key is refused only if it has no record in the
 * collection, while its first column has one. Returns like named_keys_add(). */
int named_keys_check_columns(const struct args *args, size_t first, struct connection *connection,
                             const char *collection);
void named_keys_fini(struct named_keys *list);

#endif
