/* passphrase_prompt.c: see passphrase_prompt.h.
 *
 * It asks only if the standard error is a terminal. A program that captures the output, such as
 * Ansible, therefore gets an error, and does not wait for an answer. */
#include "client/tools/cli/common/passphrase_prompt.h"

#include <string.h>
#include <unistd.h>

#include "client/tools/ops/base/memory.h"
#include "client/tools/ops/pki/ca.h"

#define NO_TERMINAL "the key needs a passphrase; run the command on a terminal, or set "

const char *passphrase_prompt(const char *path, bool is_new, char ret_passphrase[PASSPHRASE_SIZE])
{
    bool is_ca = strcmp(basename(path), CA_KEY) == 0;
    const char *given = getenv(is_ca ? "KHO_CA_PASSPHRASE" : "KHO_PASSPHRASE");
    if (given != NULL && given[0] != '\0') {
        int len = snprintf(ret_passphrase, PASSPHRASE_SIZE, "%s", given);
        return len < PASSPHRASE_SIZE ? NULL : "the passphrase is too long; use under 1 KiB";
    }

    if (!isatty(STDERR_FILENO))
        return is_ca ? NO_TERMINAL "KHO_CA_PASSPHRASE" : NO_TERMINAL "KHO_PASSPHRASE";
    char *prompt = ops_format("%s for %s: ", is_new ? "New passphrase" : "Passphrase", path);
    int rc = EVP_read_pw_string_min(ret_passphrase, 1, PASSPHRASE_SIZE - 1, prompt, is_new);
    free(prompt);
    if (rc == 0)
        return NULL;
    return is_new ? "the passphrases are empty or differ; repeat the command"
                  : "no passphrase was entered; repeat the command";
}
