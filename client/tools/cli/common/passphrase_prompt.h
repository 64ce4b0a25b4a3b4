/* passphrase_prompt.h: gets the passphrase of a private key from the user. */
#ifndef KHO_CLIENT_TOOLS_CLI_COMMON_PASSPHRASE_PROMPT_H
#define KHO_CLIENT_TOOLS_CLI_COMMON_PASSPHRASE_PROMPT_H

#include "client/tools/ops/pki/passphrase.h"

/* Takes KHO_CA_PASSPHRASE for the CA's key, and KHO_PASSPHRASE for any other. If the variable is
 * unset or empty, it asks on the terminal, and does so twice for a new passphrase. */
passphrase_ask_fn passphrase_prompt;

#endif
