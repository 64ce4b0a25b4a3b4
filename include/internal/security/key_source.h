/* key_source.h: reads master keys from a file, a systemd credential or the output of a command.
 *
 * All three have the same text: one key per line as 64 hex digits, with the current key first.
 * Empty lines, and lines that start with '#', are ignored, and so is a repeated key. */
#ifndef KHO_INTERNAL_SECURITY_KEY_SOURCE_H
#define KHO_INTERNAL_SECURITY_KEY_SOURCE_H

#include <internal/proto/cipher.h>

#define KEY_SOURCE_ERROR_SIZE 512u
#define KEY_SOURCE_TEXT_MAX   16384u

/* Where the master keys come from. At most one of these options is set; the others are NULL. */
struct key_source {
    const char *file;       /* --key-file: only its owner and its group may have access */
    const char *credential; /* --key-credential: a file name in $CREDENTIALS_DIRECTORY */
    const char *command;    /* --key-command: runs in /bin/sh, and must succeed within 30 s */
};

/* Reads the keyring, which is empty if no member of `source` is set. It may block. Returns 0,
 * -ENOMEM or KHO_EKEYSOURCE. After an error, `ret_error` has a sentence that names the source, the
 * cause and any known remedy. That sentence never contains any of the source's text. */
int key_source_load(const struct key_source *source, struct keyring *ret_keyring,
                    char ret_error[KEY_SOURCE_ERROR_SIZE]);
/* Parses one line. Returns 1 for a key, 0 for an empty line or a comment, or KHO_EKEYSOURCE. */
int key_source_parse_line(const char *line, size_t len, struct cipher_key *ret_key);

#endif
