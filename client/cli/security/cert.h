/* cert.h: the commands that make and show certificates. They contact no cluster. */
#ifndef KHO_CLIENT_CLI_SECURITY_CERT_H
#define KHO_CLIENT_CLI_SECURITY_CERT_H

#include "client/cli/util/command.h"

extern const struct command command_cert_ca;
extern const struct command command_cert_issue;
extern const struct command command_cert_show;

#endif
