/* register.h: the mode in which each key is a register after Attiya, Bar-Noy and Dolev. */
#ifndef KHO_CLIENT_REGISTER_REGISTER_H
#define KHO_CLIENT_REGISTER_REGISTER_H

#include "client/kv/mode.h"

extern const struct kv_mode register_mode;

#endif
